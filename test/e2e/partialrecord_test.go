package e2e

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestFailoverWithinRecord loses the primary when its standbys have only the first pages of a WAL record, as is usual
// during a bulk load. The new timeline then begins before their receive position. The remaining standby has not diverged,
// and must follow without a restart, because commits wait for it.
func TestFailoverWithinRecord(t *testing.T) {
	c := rig.New(t, rig.Options{PGVersion: "18", Nodes: 3, BootstrapDCS: fastConfig + "\n    synchronous_mode: quorum"})
	c.StartAll()
	primary := c.AwaitReady()
	admin := openSession(t, primary, "")
	sessions := map[*rig.Node]*pgx.Conn{}
	for _, n := range c.OtherNodes(primary) {
		sessions[n] = openSession(t, n, "")
	}

	// Nothing flushes a nontransactional message, so the WAL writer sends only its complete pages.
	rig.Eventually(t, time.Minute, "both standbys have part of a record", func() bool {
		_, err := admin.Exec(t.Context(), "SELECT pg_logical_emit_message(false, 'test', repeat('x', 20000))")
		require.NoError(t, err)
		return rig.Await(2*time.Second, func() (partial bool) {
			require.NoError(t, admin.QueryRow(t.Context(), `SELECT count(*) = 2 FROM pg_stat_replication
				WHERE flush_lsn = pg_current_wal_flush_lsn() AND flush_lsn > replay_lsn AND (flush_lsn - '0/0') % 8192 = 0`).Scan(&partial))
			return partial
		})
	})
	primary.KillMachine()

	w := c.StartWriterOn(c.OtherNodes(primary))
	w.FirstAckAt()
	w.Stop()
	for n, session := range sessions {
		// A restart would end the session.
		awaitSQL(t, session, "NOT pg_is_in_recovery() OR EXISTS (SELECT FROM pg_stat_wal_receiver WHERE received_tli = 2)")
		require.NoError(t, session.Ping(t.Context()), n.Name)
	}
	require.Zero(t, w.LostWrites())
}
