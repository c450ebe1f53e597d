package e2e

import (
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/postgres/wal"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestCrashFailover kills a postmaster that has more WAL to replay than crash_failover_threshold. A synchronous standby
// takes over with every acknowledged commit, the incident report says so, and the old primary rejoins.
//
//make:ci
func TestCrashFailover(t *testing.T) {
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 3, Parameters: []string{"checkpoint_timeout: 1h"},
		BootstrapDCS: "\n    ttl: 30\n    loop_wait: 2\n    synchronous_mode: quorum\n    crash_failover_threshold: 1048576"})
	c.StartAll()
	c.AwaitReady()
	w := c.StartWriter()
	writeWALAfterCheckpoint(t, c, 4<<20)

	old := c.AwaitReady()
	began := time.Now()
	require.NoError(t, syscall.Kill(old.PostmasterPID(), syscall.SIGKILL))
	rig.Eventually(t, time.Minute, "a standby takes over", func() bool {
		return slices.ContainsFunc(c.OtherNodes(old), (*rig.Node).IsPrimary)
	})
	t.Logf("write outage: %v", w.AwaitLongestOutage(began, time.Minute))
	w.Stop()
	rig.Eventually(t, 2*time.Minute, "the old primary streams", old.IsStreaming)
	require.Zero(t, w.LostWrites())

	rig.Eventually(t, time.Minute, "a failover without loss is reported", func() bool {
		return slices.ContainsFunc(reportedOutages(t, c), func(o events.Outage) bool {
			return o.Kind == events.KindFailover && o.From == old.Name && o.Loss.Certain && o.Loss.Bytes == 0
		})
	})
}

// writeWALAfterCheckpoint runs a checkpoint and writes that many bytes of WAL. It returns when every member has
// published a position beyond them.
func writeWALAfterCheckpoint(t *testing.T, c *rig.Cluster, bytes int) {
	t.Helper()
	var conn *pgx.Conn
	var err error
	rig.Eventually(t, time.Minute, "the primary accepts a connection", func() bool {
		conn, err = pgx.Connect(t.Context(), c.DSN())
		return err == nil
	})
	defer func() { _ = conn.Close(t.Context()) }()
	_, err = conn.Exec(t.Context(), "CHECKPOINT")
	require.NoError(t, err)
	var text string
	require.NoError(t, conn.QueryRow(t.Context(),
		"SELECT pg_logical_emit_message(true, 'test', repeat('x', $1))::text", bytes).Scan(&text))
	end, err := wal.ParseLSN(text)
	require.NoError(t, err)
	rig.Eventually(t, time.Minute, "the members publish their new positions", func() bool {
		state := c.State()
		behind := func(m cluster.Member) bool {
			return m.Location < end || m.Name != state.Leader.Name && m.ReplayLSN < end
		}
		return len(state.Members) == len(c.Nodes) && !slices.ContainsFunc(state.Members, behind)
	})
}
