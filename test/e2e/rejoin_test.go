package e2e

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestRejoinWithBaseBackup loses a primary that has little data, much WAL since its checkpoint, and one commit that its
// standby lacks. It rejoins with a base backup, and only its diverged WAL is kept. A member that joins after the
// promotion is cloned once.
func TestRejoinWithBaseBackup(t *testing.T) {
	const wait = 2 * time.Minute
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 2, BootstrapDCS: fastConfig + "\n    failsafe_mode: false",
		Parameters: []string{"checkpoint_timeout: 1h"}})
	c.StartAll()
	old := c.AwaitReady()
	successor := c.OtherNodes(old)[0]
	conn := openSession(t, old, "")
	runSQL(t, conn, "SELECT count(pg_logical_emit_message(true, '', repeat('x', 1 << 20))) FROM generate_series(1, 190)")
	runSQL(t, conn, "CREATE TABLE kept ()")
	awaitSQL(t, openSession(t, successor, ""), "to_regclass('kept') IS NOT NULL")
	var sender int
	require.NoError(t, conn.QueryRow(t.Context(), "SELECT pid FROM pg_stat_replication").Scan(&sender))
	require.NoError(t, syscall.Kill(sender, syscall.SIGSTOP))
	runSQL(t, conn, "CREATE TABLE lost ()")
	old.KillMachine()
	rig.Eventually(t, wait, "the standby is promoted", successor.IsPrimary)

	old.Start()
	rig.Eventually(t, wait, "the former primary streams", old.IsStreaming)
	awaitSQL(t, openSession(t, old, ""), "to_regclass('kept') IS NOT NULL AND to_regclass('lost') IS NULL")
	label, err := os.ReadFile(filepath.Join(old.DataDir, "backup_label.old"))
	require.NoError(t, err)
	require.Contains(t, string(label), "BACKUP METHOD: streamed")
	matches := func(pattern string) int {
		paths, err := filepath.Glob(pattern)
		require.NoError(t, err)
		return len(paths)
	}
	require.Equal(t, 1, matches(old.DataDir+".pgregent/diverged/*/report.json"))
	require.NoDirExists(t, old.DataDir+".old")
	rig.Eventually(t, wait, "the old data is deleted", func() bool { return matches(old.DataDir+".new-*") == 0 })

	joiner := c.NewNode("pg3")
	joiner.Start()
	rig.Eventually(t, wait, "the new member streams", joiner.IsStreaming)
	require.NoDirExists(t, joiner.DataDir+".old", "a second clone preserves the first")
}
