package settings

import (
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestLockedOut checks that a setting that would lock the agents out of PostgreSQL is never applied, even by a restart,
// and that correcting it clears the problem.
func TestLockedOut(t *testing.T) {
	c := newCluster(t, "15", 2)
	l := c.AwaitLeader()
	before := effectiveSettings(t, l)
	for name, bad := range map[string]map[string]any{
		"pg_hba":                    {"pg_hba": []string{"host app app 0.0.0.0/0 scram-sha-256"}},
		"session_preload_libraries": {"parameters": map[string]any{"session_preload_libraries": "no_such_library"}},
	} {
		t.Run(name, func(t *testing.T) {
			patch(t, c, bad)
			for _, n := range c.Nodes {
				awaitProblem(t, n, name)
			}
			began := time.Now()
			code, text := l.Post("/restart", "{}")
			require.Equal(t, http.StatusOK, code, text)
			rig.Eventually(t, 10*time.Second, "the member is the leader", l.IsPrimary)
			t.Logf("restarted in %v", time.Since(began))
			patch(t, c, map[string]any{"pg_hba": nil, "parameters": map[string]any{"session_preload_libraries": nil}})
			awaitNoProblems(t, c)
			require.Equal(t, before, effectiveSettings(t, l))
		})
	}
}
