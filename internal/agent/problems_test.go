package agent

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/problem"
)

func TestProblemIsLoggedWhenRaisedAndCleared(t *testing.T) {
	var out strings.Builder
	var now time.Duration
	p := problems{log: slog.New(slog.NewTextHandler(&out, nil)), now: func() time.Duration { return now }}

	p.set(problem.DiskFull, "full", "enlarge")
	now += 42 * time.Second
	p.set(problem.DiskFull, "full", "enlarge")
	require.Equal(t, []problem.Problem{{Code: problem.DiskFull, Cause: "full", Remedy: "enlarge"}}, p.all())
	p.set(problem.DiskFull, "", "enlarge")
	p.clear(problem.DiskFull, problem.NoLeader)
	require.Empty(t, p.all())

	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	require.Len(t, lines, 2)
	require.Regexp(t, `level=WARN .* condition=disk_full cause=full remedy=enlarge$`, lines[0])
	require.Regexp(t, `level=INFO .* condition=disk_full duration=42s$`, lines[1])
}

func TestReplaceAffectsOnlyItsSource(t *testing.T) {
	p := problems{log: slog.New(slog.DiscardHandler), now: func() time.Duration { return 0 }}
	dns := problem.Problem{Code: problem.CallbackFailed, Subject: "dns", Cause: "refused"}
	vip := problem.Problem{Code: problem.CallbackFailed, Subject: "vip", Cause: "denied"}
	disk := problem.Problem{Code: problem.DiskFull, Cause: "full"}

	p.replace(sourceDisks, []problem.Problem{disk})
	p.replace(sourceCallbacks, []problem.Problem{vip, dns, {}})
	require.Equal(t, []problem.Problem{dns, vip, disk}, p.all())
	p.replace(sourceCallbacks, []problem.Problem{vip})
	require.Equal(t, []problem.Problem{vip, disk}, p.all())
	p.replace(sourceCallbacks, nil)
	require.Equal(t, []problem.Problem{disk}, p.all())
}

func TestEveryReasonHasALogMessage(t *testing.T) {
	for _, e := range policy.Explain() {
		require.NotEmpty(t, decisionMessages[e.Reason], e.Reason)
	}
}
