package e2e

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// requireRefused requires that a command fails with an output that contains want.
func requireRefused(t *testing.T, d *rig.Node, want string, args ...string) {
	t.Helper()
	out, errOut, err := tool("", rig.ProgramPath("pgregent"), append(args, "--force", "-c", d.ConfigFile)...)
	require.Error(t, err, "%v: %s", args, out)
	require.Contains(t, unwrap(out+errOut), want, args)
}

// TestOperationsDuringRollingRestart requests other operations between two steps of a rolling restart, and then kills
// the leader. The rolling restart must complete.
func TestOperationsDuringRollingRestart(t *testing.T) {
	c := newUpgradeCluster(t, "15", "17", "")
	leader := c.AwaitReady()
	first, second := c.OtherNodes(leader)[0], c.OtherNodes(leader)[1]
	writer := c.StartWriter().Slowly()
	awaitProgress := func(what string, reached func(status map[string]any) bool) {
		t.Helper()
		rig.Eventually(t, upgradeTimeout, what, func() bool {
			_, status := first.Get("/rolling-restart")
			require.NotEqual(t, cluster.RollingFailed, status["state"], status)
			return reached(status)
		})
	}

	replay := openSession(t, second, "")
	runSQL(t, replay, "SELECT pg_wal_replay_pause()") // The second step waits for it.
	runPgregent(t, leader, "restart", "--rolling", "--force", "--no-wait")
	awaitProgress("the first standby has restarted", func(status map[string]any) bool {
		restarted, _ := status["restarted"].([]any)
		return slices.Equal(restarted, []any{first.Name})
	})
	requireRefused(t, leader, "rolling restart is in progress", append([]string{"upgrade"}, c.target()...)...)
	requireRefused(t, leader, "another rolling restart", "restart", "--rolling")
	requireRefused(t, leader, "flush rolling-restart", "restart", c.Scope, first.Name)
	requireRefused(t, leader, "flush rolling-restart", "reinit", c.Scope, first.Name)
	runPgregent(t, leader, "switchover", "--candidate", first.Name, "--force")
	rig.Eventually(t, time.Minute, "the former leader streams", leader.IsStreaming)
	runSQL(t, replay, "SELECT pg_wal_replay_resume()")
	awaitProgress("the rolling restart completes", func(status map[string]any) bool { return status["state"] == cluster.RollingDone })

	leader = c.AwaitReady()
	first = c.OtherNodes(leader)[0]
	server := first.PostmasterPID()
	runPgregent(t, leader, "restart", "--rolling", "--force", "--no-wait")
	rig.Eventually(t, time.Minute, "the first standby stops", func() bool { return first.PostmasterPID() != server })
	leader.KillMachine()
	c.AwaitLeader()
	leader.Start()
	awaitProgress("the next leader completes it", func(status map[string]any) bool { return status["state"] == cluster.RollingDone })
	c.AwaitReady()
	writer.AwaitLongestOutage(time.Now(), time.Minute)
	t.Logf("write outages: %v", writer.Gaps(time.Second))
	writer.Stop()
	require.Zero(t, writer.LostWrites())
}
