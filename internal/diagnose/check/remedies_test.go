package check

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/wire/problemcode"
	"github.com/pgregent/pgregent/problem"
)

// remedy returns the remedy of the first finding with the given code.
func (f *fixture) remedy(t *testing.T, code problem.Code) string {
	t.Helper()
	findings := f.evaluate().Findings
	i := slices.IndexFunc(findings, func(f Finding) bool { return f.Code == code })
	require.GreaterOrEqual(t, i, 0, "%+v", findings)
	return findings[i].Remedy
}

func TestSafeRemedyPrecedesForcedFailover(t *testing.T) {
	for _, keysExpired := range []bool{false, true} {
		f := healthy()
		f.synchronous("")
		delete(f.keys, "leader")
		fail(f.pg1, errRefused)
		fail(f.pg2, errRefused)
		if keysExpired {
			delete(f.keys, "members/pg1")
			delete(f.keys, "members/pg2")
			f.Members = f.Members[2:]
		}
		require.Regexp(t, "^bring pg1 and pg2 back online; or only if pg1 and pg2 cannot return .*force a failover to pg3", f.remedy(t, problemcode.NoLeader))
	}
}

// The agent reinitializes a replica whose start fails because of damage. Other causes, such as a port in use, are not in its data.
func TestStoppedServerDoesNotSuggestReinit(t *testing.T) {
	f := healthy()
	f.pg2.Status.Pgregent.ProblemDetails = []problem.Problem{{Code: problemcode.PostgresNotRunning, Cause: "Address already in use"}}
	require.NotContains(t, f.remedy(t, problemcode.PostgresNotRunning), "reinit")
}
