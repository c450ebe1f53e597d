package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestStalledPromotion loses the leader when only one standby has its last commits, and stalls the promotion of that standby
// after its timeline switch. The other standby must take over with those commits, and the first must follow it.
// With archiving, PostgreSQL would rename the segment that the other members need to follow the second promotion.
func TestStalledPromotion(t *testing.T) {
	t.Run("NoArchive", func(t *testing.T) { testStalledPromotion(t, "") })
	t.Run("Archive", func(t *testing.T) { testStalledPromotion(t, t.TempDir()) })
}

func testStalledPromotion(t *testing.T, archive string) {
	var parameters []string
	recovery := ""
	if archive != "" {
		// The delay makes it likely that the old leader's last segments reach the successor only through the stalled standby.
		command := fmt.Sprintf("sleep 1 && cp %%p %s/%%f.tmp && mv %[1]s/%%f.tmp %[1]s/%%f", archive)
		parameters = []string{`archive_mode: "on"`, "archive_command: " + command}
		recovery = ", restore_command: 'cp " + archive + "/%f %p'"
	}
	// Only the first promotion sleeps, because only it can create the directory.
	stalled := filepath.Join(t.TempDir(), "stalled")
	c := rig.New(t, rig.Options{PGVersion: "18", Nodes: 3, SmallWALFiles: true, Parameters: parameters,
		BootstrapDCS: "\n    ttl: 30\n    loop_wait: 10\n    retry_timeout: 10\n    synchronous_mode: quorum"})
	for _, n := range c.Nodes {
		n.ReplaceInConfig("  pg_hba:",
			fmt.Sprintf("  recovery_conf: {recovery_end_command: 'if mkdir %s; then sleep 600; fi'%s}\n  pg_hba:", stalled, recovery))
	}
	c.StartAll()
	old := c.AwaitReady()
	ahead, behind := c.OtherNodes(old)[0], c.OtherNodes(old)[1]
	admin := openSession(t, old, "")
	awaitSQL(t, admin, "(SELECT count(*) = 2 FROM pg_stat_replication WHERE sync_state = 'quorum')")
	rig.Eventually(t, time.Minute, "both standbys are in the sync key", func() bool { return len(c.State().Sync.Standbys) == 2 })
	w := c.StartWriter()
	w.AwaitLongestOutage(time.Now(), time.Minute)

	// The standby's WAL sender is suspended, so the missing WAL is not left in a socket buffer. It spans several segments.
	var sender int
	require.NoError(t, admin.QueryRow(t.Context(), "SELECT pid FROM pg_stat_replication WHERE application_name = $1", behind.Name).Scan(&sender))
	require.NoError(t, syscall.Kill(sender, syscall.SIGSTOP))
	_, err := admin.Exec(t.Context(), "CREATE TABLE unsent AS SELECT repeat('x', 1000) FROM generate_series(1, 3000)")
	require.NoError(t, err)
	w.AwaitLongestOutage(time.Now(), time.Minute)
	awaitSQL(t, admin, "(SELECT max(flush_lsn) - min(flush_lsn) > 2 * 1024 * 1024 FROM pg_stat_replication)")

	lostAt := time.Now()
	old.KillMachine()
	rig.Eventually(t, time.Minute, "the first promotion stalls", func() bool { _, err := os.Stat(stalled); return err == nil })
	t.Logf("writes resumed after %v", w.AwaitLongestOutage(lostAt, 2*time.Minute).Round(time.Millisecond))
	w.Stop()
	require.Equal(t, behind.Name, c.AwaitLeader().Name)
	require.Zero(t, w.LostWrites())
	awaitSQL(t, openSession(t, behind, ""), "(SELECT count(*) = 3000 FROM unsent)")
	awaitSQL(t, openSession(t, behind, ""), "EXISTS (SELECT FROM pg_stat_replication WHERE application_name = '"+ahead.Name+"' AND state = 'streaming')")

	old.Start()
	c.AwaitReady()
	c.AwaitReplayed()
	if archive != "" { // A restore to the latest timeline needs the history file of the stalled promotion too.
		for _, name := range []string{"00000002.history", "00000003.history"} {
			rig.Eventually(t, time.Minute, name+" is archived", func() bool { _, err := os.Stat(filepath.Join(archive, name)); return err == nil })
		}
	}
}
