package e2e

import (
	"encoding/json"
	"net/http"
	"os/exec"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestManualFailoverOutsideFailsafeList stops a standby for maintenance and then loses the leader. A failover to that
// standby is refused, and the command that the refusal names makes it the leader.
func TestManualFailoverOutsideFailsafeList(t *testing.T) {
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 2, BootstrapDCS: fastConfig + "\n    failsafe_mode: true"})
	c.StartAll()
	leader := c.AwaitReady()
	standby := c.OtherNodes(leader)[0]
	standby.Stop()
	rig.Eventually(t, time.Minute, "the standby leaves the failsafe list", func() bool {
		var record struct{ Members []string }
		key, err := c.Store.Get("lease")
		return err == nil && json.Unmarshal([]byte(key.Value), &record) == nil &&
			!slices.Contains(record.Members, standby.Name)
	})
	leader.KillMachine()
	standby.Start()
	rig.Eventually(t, time.Minute, "the standby finds that it is not eligible", func() bool {
		state := c.State()
		_, listed := state.Member(standby.Name)
		return !state.Leader.Present && listed && standby.Reason() == policy.ReasonNotEligible
	})

	code, text := standby.Post("/failover", `{"candidate":"`+standby.Name+`"}`)
	require.Equal(t, http.StatusPreconditionFailed, code, text)
	require.Contains(t, text, "pgregent edit-config --force -s failsafe_mode=false")

	out, err := exec.CommandContext(t.Context(), rig.ProgramPath("pgregent"), "edit-config", "-c", standby.ConfigFile,
		"--force",
		"-s", "failsafe_mode=false").CombinedOutput()
	require.NoError(t, err, "%s", out)
	rig.Eventually(t, time.Minute, "the standby is promoted", standby.IsPrimary)
}
