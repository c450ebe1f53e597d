package admin_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/memory"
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

// electingStore lets a member become the leader just before each transaction.
type electingStore struct{ dcs.Store }

func (s electingStore) Commit(ctx context.Context, txn dcs.Txn) (dcs.Result, error) {
	if result, err := s.Store.Commit(ctx, dcs.Txn{Then: []dcs.Op{dcs.Put("leader", []byte("pg1"))}}); err != nil {
		return result, err
	}
	return s.Store.Commit(ctx, txn)
}

func TestDeleteClusterSparesLeaderElectedMeanwhile(t *testing.T) {
	store := memory.NewServer(dcs.Boottime()).Open("/service/demo")
	_, err := store.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{dcs.Put("config", []byte("{}"))}})
	require.NoError(t, err)
	client, err := admin.New(admin.Config{Cluster: "demo",
		OpenDCS: func(context.Context) (dcs.Store, error) { return electingStore{store}, nil }})
	require.NoError(t, err)
	defer func() { require.NoError(t, client.Close()) }()
	requireOnlyClass(t, client.DeleteCluster(t.Context(), admin.DeleteOptions{}), admin.ErrRejected)
}
