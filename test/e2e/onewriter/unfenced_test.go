package onewriter

import (
	"context"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestUnfencedLeaderLosesNoCommit suspends the leader's agent and guard, and lets its PostgreSQL run under load. Nothing
// fences it, so only the standbys' disconnection protects the commits that it acknowledges (rule R15).
func TestUnfencedLeaderLosesNoCommit(t *testing.T) {
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 3, ExtraConfig: unguarded().extra,
		BootstrapDCS: "\n    synchronous_mode: quorum"})
	c.StartAll()
	old := c.AwaitReady()
	writer := c.StartWriter()
	session, err := pgx.Connect(t.Context(), c.DSN())
	require.NoError(t, err)
	defer session.Close(t.Context())

	for _, pid := range append(old.GuardPIDs(), old.Cmd.Process.Pid) {
		require.NoError(t, syscall.Kill(pid, syscall.SIGSTOP))
	}
	before := writer.AckedCount()
	rig.Eventually(t, time.Minute, "a standby is promoted", func() bool {
		return slices.ContainsFunc(c.OtherNodes(old), (*rig.Node).IsPrimary)
	})
	require.Greater(t, writer.AckedCount(), before)
	var isPrimary bool
	require.NoError(t, session.QueryRow(t.Context(), "SELECT NOT pg_is_in_recovery()").Scan(&isPrimary))
	require.True(t, isPrimary, "the old primary still runs")
	// pg_stat_replication can still list a standby there, because a WAL sender that logs its disconnection waits for the guard.
	patience, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	_, err = session.Exec(patience, "CREATE TABLE unreplicated ()")
	require.ErrorIs(t, err, context.DeadlineExceeded, "no standby may acknowledge its commits")

	old.KillMachine()
	writer.AwaitLongestOutage(time.Now(), time.Minute)
	writer.Stop()
	require.Zero(t, writer.LostWrites(), "of %d acknowledged commits", writer.AckedCount())
}
