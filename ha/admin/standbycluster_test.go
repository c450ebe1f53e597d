package admin_test

import (
	"context"
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/ha/hatest"
)

func leaderRole(t *testing.T, client *admin.Client) string {
	t.Helper()
	status, err := client.Status(t.Context())
	require.NoError(t, err)
	leader, _ := status.Member(status.Leader)
	return string(leader.ServerRole)
}

// awaitPrimary waits until the leader has published its role.
func (c *observed) awaitPrimary(t *testing.T) {
	c.WaitFor("a primary", func() bool { return leaderRole(t, c.client) == "primary" })
}

func TestDemoteAndPromoteCluster(t *testing.T) {
	observeBothWays(t, func(t *testing.T, c *observed) {
		ctx := t.Context()
		c.awaitPrimary(t)
		require.ErrorIs(t, c.client.PromoteCluster(ctx, nil), admin.ErrRejected)
		require.ErrorIs(t, c.client.DemoteCluster(ctx, admin.DemoteOptions{}), admin.ErrInvalid)
		require.ErrorIs(t, c.client.DemoteCluster(ctx, admin.DemoteOptions{Host: "remote,pg2", Port: 5432}), admin.ErrInvalid)

		remote := admin.DemoteOptions{RestoreCommand: "fetch %f %p"}
		plan, err := c.client.PlanDemoteCluster(ctx, remote)
		require.NoError(t, err)
		require.NotEmpty(t, plan.Warnings, "no remote standby streams")
		require.NoError(t, c.client.DemoteCluster(ctx, remote))
		require.Equal(t, "standby_leader", leaderRole(t, c.client))
		written, err := json.Marshal(c.dynamicConfig(t).Values["standby_cluster"])
		require.NoError(t, err)
		require.Contains(t, plan.Steps[0], string(written))
		require.ErrorIs(t, c.client.DemoteCluster(ctx, remote), admin.ErrRejected)

		plan, err = c.client.PlanPromoteCluster(ctx)
		require.NoError(t, err)
		require.Len(t, plan.Warnings, 1)
		require.NoError(t, c.client.PromoteCluster(ctx, nil))
		require.Equal(t, "primary", leaderRole(t, c.client))
		require.NotContains(t, c.dynamicConfig(t).Values, "standby_cluster")
	})
}

func TestSwapClusters(t *testing.T) {
	observeBothWays(t, func(t *testing.T, c *observed) {
		ctx := t.Context()
		other := hatest.Start(t, hatest.Options{Members: 1})
		standby := other.Admin()
		c.awaitPrimary(t)
		swap := admin.SwapOptions{DemoteOptions: admin.DemoteOptions{Host: "remote", Port: 5432}}
		require.ErrorIs(t, c.client.SwapClusters(ctx, standby, swap), admin.ErrRejected, "it is not a standby cluster")
		require.NoError(t, standby.DemoteCluster(ctx, admin.DemoteOptions{RestoreCommand: "fetch %f %p"}))

		plan, err := c.client.PlanSwapClusters(ctx, standby, swap)
		require.NoError(t, err)
		require.Len(t, plan.Steps, 2)
		var between []string
		swap.OnDemoted = func() { between = []string{leaderRole(t, c.client), leaderRole(t, standby)} }
		require.NoError(t, c.client.SwapClusters(ctx, standby, swap))
		require.Equal(t, []string{"standby_leader", "standby_leader"}, between)
		require.Equal(t, "primary", leaderRole(t, standby))
	})
}

func TestInterruptedSwapDoesNotClaimThatNothingChanged(t *testing.T) {
	observeBothWays(t, func(t *testing.T, c *observed) {
		other := hatest.Start(t, hatest.Options{Members: 1})
		standby := other.Admin()
		c.awaitPrimary(t)
		require.NoError(t, standby.DemoteCluster(t.Context(), admin.DemoteOptions{RestoreCommand: "fetch %f %p"}))
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		err := c.client.SwapClusters(ctx, standby,
			admin.SwapOptions{DemoteOptions: admin.DemoteOptions{Host: "remote", Port: 5432}, OnDemoted: cancel})
		require.ErrorIs(t, err, admin.ErrFailed)
		require.ErrorIs(t, err, context.Canceled)
		require.NotErrorIs(t, err, admin.ErrUnavailable)
		require.Equal(t, "standby_leader", leaderRole(t, standby))
	})
}
