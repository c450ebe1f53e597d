package ha_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/admin"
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
			result, err := node.Admin().Upgrade(ctx, admin.UpgradeOptions{To: 18, DryRun: true})
			return err == nil && result.PredictedOutage > 0
		})

		_, err := node.Admin().Upgrade(ctx, admin.UpgradeOptions{})
		require.ErrorIs(t, err, admin.ErrInvalid)
		_, err = node.Admin().Upgrade(ctx, admin.UpgradeOptions{To: 18, Keep: leader})
		require.ErrorIs(t, err, admin.ErrRejected)
		_, err = node.Admin().Upgrade(ctx, admin.UpgradeOptions{To: 14})
		require.ErrorIs(t, err, admin.ErrFailed)
		require.ErrorIs(t, node.Admin().CancelUpgrade(ctx), admin.ErrRejected)

		_, err = node.Admin().Upgrade(ctx, admin.UpgradeOptions{To: 18})
		require.NoError(t, err)
		c.WaitForReplicas()
		require.Equal(t, 180000, nodeaccess.Agent(node).Report().Server.Version)
		require.ErrorIs(t, node.Admin().RevertUpgrade(ctx, admin.RevertOptions{Member: leader}), admin.ErrRejected)
		_, err = node.Admin().Upgrade(ctx, admin.UpgradeOptions{To: 19})
		require.ErrorIs(t, err, admin.ErrRejected, "the old files must be removed first")

		require.NoError(t, node.Admin().CleanUpUpgrade(ctx, nil))
		c.WaitFor("the next upgrade succeeds", func() bool {
			_, err := node.Admin().Upgrade(ctx, admin.UpgradeOptions{To: 19})
			return err == nil
		})
		c.WaitForReplicas()
		require.NotEqual(t, leader, c.Switchover(""))
	})
}
