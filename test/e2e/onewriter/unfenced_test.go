package onewriter

import (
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
//
//make:ci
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
	rig.Eventually(t, time.Minute, "the old primary still runs, without standbys", func() bool {
		var alone bool
		const query = "SELECT NOT pg_is_in_recovery() AND NOT EXISTS (SELECT FROM pg_stat_replication)"
		require.NoError(t, session.QueryRow(t.Context(), query).Scan(&alone))
		return alone
	})

	old.KillMachine()
	writer.AwaitLongestOutage(time.Now(), time.Minute)
	writer.Stop()
	require.Zero(t, writer.LostWrites(), "of %d acknowledged commits", writer.AckedCount())
}
