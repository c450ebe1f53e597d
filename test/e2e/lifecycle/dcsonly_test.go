package lifecycle

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/initrig"
)

// keepVote stops a member's agent as the guide says, and resume starts it again.
func (g *guide) keepVote(m *initrig.Member) { g.runOn(m, "Stop a member but keep its vote", 0) }
func (g *guide) resume(m *initrig.Member)   { g.runOn(m, "Stop a member but keep its vote", 1) }

func (g *guide) runOn(m *initrig.Member, heading string, index int) {
	g.run(step{m.Name, g.steps(heading)[index].words})
}

// TestShutDownCluster follows "Shut down the cluster" of docs/tasks/rolling-restart.md.
func TestShutDownCluster(t *testing.T) {
	g := newGuide(t, 3)
	pg1, pg2, pg3 := g.Members[0], g.Members[1], g.Members[2]
	g.awaitWhole(3)
	g.Exec("INSERT INTO t VALUES ('before')")
	for _, m := range []*initrig.Member{pg3, pg2, pg1} {
		g.keepVote(m)
	}
	for _, m := range g.Members {
		m.Stop()
	}

	for _, m := range []*initrig.Member{pg3, pg2, pg1} {
		m.Start()
	}
	g.awaitWhole(3)
	g.Exec("INSERT INTO t VALUES ('after')")
	for _, m := range g.Members {
		g.awaitNotes(m, "after before")
	}
}

// TestRestoreWithEmbeddedDCS follows the point-in-time recovery of docs/tasks/restore.md, which stops all agents.
func TestRestoreWithEmbeddedDCS(t *testing.T) {
	g := newGuide(t, 3)
	pg1, pg2, pg3 := g.Members[0], g.Members[1], g.Members[2]
	g.awaitWhole(3)
	g.Exec("INSERT INTO t VALUES ('kept')")
	backup := filepath.Join(g.RootDir, "backup")
	cmd := exec.Command(g.BinDir+"/pg_basebackup", "-D", backup, "-c", "fast", "-h", pg1.Host, "-p", strconv.Itoa(pg1.PGPort),
		"-U", "replicator")
	cmd.Env = append(os.Environ(), "PGPASSWORD="+pg1.Password("replication"))
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, string(out))
	g.Exec("INSERT INTO t VALUES ('mistake')")

	for _, m := range []*initrig.Member{pg3, pg2, pg1} {
		g.keepVote(m)
	}
	require.NoError(t, os.WriteFile(backup+"/recovery.signal", nil, 0o600))
	require.NoError(t, os.WriteFile(backup+"/postgresql.auto.conf",
		[]byte("restore_command = 'false'\nrecovery_target = 'immediate'\nrecovery_target_action = 'promote'\n"), 0o600))
	require.NoError(t, os.RemoveAll(pg1.Dir+"/data"))
	require.NoError(t, os.Rename(backup, pg1.Dir+"/data"))
	g.resume(pg1)
	g.awaitOutput(pg1, `failover\s+--candidate\s+pg1`, "list")
	g.awaitNotes(pg1, "kept")
	pg1.Run("failover", "--candidate", "pg1", "--force", "--accept-data-loss")
	g.resume(pg2)
	g.resume(pg3)
	g.awaitWhole(3)
	g.Exec("INSERT INTO t VALUES ('restored')")
	g.awaitNotes(pg3, "kept restored")
}
