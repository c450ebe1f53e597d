package lifecycle

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/initrig"
)

// TestLeaderLosesItsVolume deletes the leader's files in the worst order: it first loses the DCS and continues on failsafe grants,
// and then loses its server. Its agent keeps running.
func TestLeaderLosesItsVolume(t *testing.T) {
	g := newGuide(t, 3)
	pg1, pg2, pg3 := g.Members[0], g.Members[1], g.Members[2]
	g.awaitWhole(3)
	g.Exec("INSERT INTO t VALUES ('before')")
	remove := func(names ...string) {
		for _, name := range names { // The programs may create files meanwhile.
			require.True(t, initrig.Await(func() bool { return os.RemoveAll(filepath.Join(pg1.Dir, name)) == nil }))
		}
	}
	remove("pki", "etcd", "etcd.pgregent")
	require.True(t, initrig.Await(func() bool { return strings.Contains(pg1.Log(), "reason=failsafe-active") }))
	remove("data", "data.pgregent")
	g.awaitOutput(pg2, `pg[23] .* Leader +\| running`, "list")

	require.True(t, pg1.Running())
	pg1.Kill()
	g.Exec("INSERT INTO t VALUES ('after')")
	g.awaitNotes(pg2, "after before")
	g.awaitNotes(pg3, "after before")
}

// TestStandIn loses the leader while its only synchronous standby is tagged nofailover. The third member returns without the last
// commit, and is in neither the sync key nor the failsafe list.
func TestStandIn(t *testing.T) {
	g := newGuide(t, 3)
	pg1, pg2, pg3 := g.Members[0], g.Members[1], g.Members[2]
	config, err := os.ReadFile(pg3.Config)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(pg3.Config, append(config, "\ntags: {nofailover: true}\n"...), 0o600))
	pg3.Run("reload", "pg3", "--force")
	pg1.AwaitValue("SHOW synchronous_standby_names", "ANY 1 (pg2)")

	pg2.Stop()
	pg1.AwaitValue("SHOW synchronous_standby_names", "ANY 1 (pg3)")
	g.Exec("INSERT INTO t VALUES ('only on pg3')")
	pg1.Kill()
	pg2.Start()
	pg2.AwaitValue("SELECT pg_is_in_recovery()::text", "false")
	g.Exec("INSERT INTO t VALUES ('after')")
	g.awaitNotes(pg2, "after only on pg3")
}
