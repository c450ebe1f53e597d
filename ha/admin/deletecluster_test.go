package admin_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/admin"
)

func TestDeleteCluster(t *testing.T) {
	observeBothWays(t, func(t *testing.T, c *observed) {
		ctx := t.Context()
		confirmed := admin.DeleteOptions{Leader: "pg1"}
		if c.config.OpenDCS == nil {
			require.ErrorIs(t, c.client.DeleteCluster(ctx, confirmed), admin.ErrNoDCS)
			return
		}
		require.ErrorIs(t, c.client.DeleteCluster(ctx, admin.DeleteOptions{}), admin.ErrRejected)
		require.ErrorIs(t, c.client.DeleteCluster(ctx, admin.DeleteOptions{Leader: "pg2"}), admin.ErrRejected)
		for _, name := range []string{"pg1", "pg2", "pg3"} {
			c.Kill(name)
		}
		plan, err := c.client.PlanDeleteCluster(ctx, confirmed)
		require.NoError(t, err)
		require.Subset(t, plan.Keys, []string{"config", "initialize", "leader", "members/pg2"})
		require.Len(t, plan.Warnings, 1)

		require.NoError(t, c.client.DeleteCluster(ctx, confirmed))
		plan, err = c.client.PlanDeleteCluster(ctx, admin.DeleteOptions{})
		require.NoError(t, err)
		require.Zero(t, plan)
		require.ErrorIs(t, c.client.ChangeConfig(ctx, admin.ConfigChange{Patch: map[string]any{"ttl": 40}}), admin.ErrRejected)
	})
}
