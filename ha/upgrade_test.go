package ha_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha"
	"github.com/pgregent/pgregent/ha/hatest"
	"github.com/pgregent/pgregent/internal/agent/nodeaccess"
)

func TestUpgrade(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := hatest.Start(t, hatest.Options{})
		leader := c.WaitForLeader()
		c.WaitForReplicas()
		node, ctx := c.Node(leader), t.Context()
		c.WaitFor("a dry run passes", func() bool { // The standbys have to publish that they stream.
			result, err := node.Upgrade(ctx, ha.UpgradeOptions{To: 18, DryRun: true})
			return err == nil && result.PredictedOutage > 0
		})

		_, err := node.Upgrade(ctx, ha.UpgradeOptions{})
		require.ErrorIs(t, err, ha.ErrInvalid)
		_, err = node.Upgrade(ctx, ha.UpgradeOptions{To: 18, Keep: leader})
		require.ErrorIs(t, err, ha.ErrRejected)
		_, err = node.Upgrade(ctx, ha.UpgradeOptions{To: 14})
		require.ErrorIs(t, err, ha.ErrFailed)
		require.ErrorIs(t, node.CancelUpgrade(ctx), ha.ErrRejected)

		_, err = node.Upgrade(ctx, ha.UpgradeOptions{To: 18})
		require.NoError(t, err)
		c.WaitForReplicas()
		require.Equal(t, 180000, nodeaccess.Agent(node).Report().Server.Version)
		require.ErrorIs(t, node.RevertUpgrade(ctx, leader), ha.ErrRejected)
		_, err = node.Upgrade(ctx, ha.UpgradeOptions{To: 19})
		require.ErrorIs(t, err, ha.ErrRejected, "the old files must be removed first")

		require.NoError(t, node.CleanUpUpgrade(ctx))
		c.WaitFor("the next upgrade succeeds", func() bool {
			_, err := node.Upgrade(ctx, ha.UpgradeOptions{To: 19})
			return err == nil
		})
		c.WaitForReplicas()
		require.NotEqual(t, leader, c.Switchover(""))
	})
}
