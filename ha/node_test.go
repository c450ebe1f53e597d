package ha_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha"
	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/ha/hatest"
	"github.com/pgregent/pgregent/internal/agent/nodeaccess"
)

func withCluster(t *testing.T, test func(*testing.T, *hatest.Cluster)) {
	synctest.Test(t, func(t *testing.T) { test(t, hatest.Start(t, hatest.Options{})) })
}

func TestNewRejectsInvalidConfig(t *testing.T) {
	_, err := ha.New(ha.Config{})
	for _, field := range []string{"Config.Name", "Config.Scope", "Config.Store", "Config.Postgres"} {
		require.ErrorContains(t, err, field)
	}
}

func TestSwitchover(t *testing.T) {
	withCluster(t, func(t *testing.T, c *hatest.Cluster) {
		node := c.Node("pg2")
		for _, test := range []struct {
			options ha.SwitchoverOptions
			want    error
		}{
			{ha.SwitchoverOptions{Candidate: "pg1"}, ha.ErrInvalid},
			{ha.SwitchoverOptions{At: time.Now().Add(-time.Hour)}, ha.ErrInvalid},
			{ha.SwitchoverOptions{Candidate: "pg9"}, ha.ErrRejected},
			{ha.SwitchoverOptions{Leader: "pg3"}, ha.ErrRejected},
		} {
			_, err := node.Switchover(t.Context(), test.options)
			require.ErrorIs(t, err, test.want, "%+v", test.options)
		}

		leader, err := node.Switchover(t.Context(), ha.SwitchoverOptions{Candidate: "pg3"})
		require.NoError(t, err)
		require.Equal(t, "pg3", leader)
		c.WaitForReplicas()
		status := c.Node("pg3").Status()
		require.Equal(t, ha.RolePrimary, status.Role)
		require.Equal(t, ha.StateRunning, status.State)
		require.EqualValues(t, 2, status.Timeline)

		leader, err = node.Switchover(t.Context(), ha.SwitchoverOptions{Candidate: "pg1", At: time.Now().Add(time.Minute)})
		require.NoError(t, err)
		require.Empty(t, leader)
		c.WaitFor("the scheduled switchover", func() bool { return c.Node("pg1").Status().Writable })
	})
}

func TestSwitchoverOutlivesItsContext(t *testing.T) {
	withCluster(t, func(t *testing.T, c *hatest.Cluster) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		_, err := c.Node("pg1").Switchover(ctx, ha.SwitchoverOptions{Candidate: "pg2"})
		require.ErrorIs(t, err, ha.ErrOutcomeUnknown)
		c.WaitFor("the switchover", func() bool { return c.Node("pg2").Status().Writable })
	})
}

func TestDCSUnavailable(t *testing.T) {
	withCluster(t, func(t *testing.T, c *hatest.Cluster) {
		c.Partition("pg2")
		node := c.Node("pg2")
		_, err := node.Switchover(t.Context(), ha.SwitchoverOptions{})
		require.ErrorIs(t, err, ha.ErrUnavailable)
		_, err = node.Failover(t.Context(), "pg2")
		require.ErrorIs(t, err, ha.ErrUnavailable)
		require.ErrorIs(t, node.Pause(t.Context()), ha.ErrUnavailable)
	})
}

func TestFailover(t *testing.T) {
	withCluster(t, func(t *testing.T, c *hatest.Cluster) {
		_, err := c.Node("pg2").Failover(t.Context(), "")
		require.ErrorIs(t, err, ha.ErrInvalid)

		c.Kill("pg1")
		leader, err := c.Node("pg2").Failover(t.Context(), "pg3")
		require.NoError(t, err)
		require.Equal(t, "pg3", leader)
	})
}

func TestPause(t *testing.T) {
	withCluster(t, func(t *testing.T, c *hatest.Cluster) {
		node := c.Node("pg2")
		require.NoError(t, node.Pause(t.Context()))
		require.NoError(t, node.Pause(t.Context()))
		c.WaitFor("the pause", func() bool { return node.Status().Paused && c.Node("pg1").Status().Paused })
		_, err := node.Switchover(t.Context(), ha.SwitchoverOptions{})
		require.ErrorIs(t, err, ha.ErrInvalid)

		require.NoError(t, node.Resume(t.Context()))
		c.WaitFor("the end of the pause", func() bool { return !c.Node("pg1").Status().Paused })
	})
}

func TestPatchConfig(t *testing.T) {
	withCluster(t, func(t *testing.T, c *hatest.Cluster) {
		node := c.Node("pg1")
		require.ErrorIs(t, node.PatchConfig(t.Context(), map[string]any{"ttl": "soon"}), ha.ErrInvalid)
		require.NoError(t, node.PatchConfig(t.Context(), map[string]any{"ttl": 30}))
		c.WaitFor("the new ttl", func() bool { return nodeaccess.Agent(node).Report().TTL == 30*time.Second })
	})
}

func TestRestart(t *testing.T) {
	withCluster(t, func(t *testing.T, c *hatest.Cluster) {
		node := c.Node("pg1")
		require.ErrorIs(t, node.Restart(t.Context(), ha.RestartOptions{IfRole: ha.RoleDemoted}), ha.ErrInvalid)
		require.ErrorIs(t, node.Restart(t.Context(), ha.RestartOptions{IfRole: ha.RoleReplica}), ha.ErrRejected)
		require.NoError(t, node.Restart(t.Context(), ha.RestartOptions{}))
		require.Equal(t, "pg1", c.WaitForLeader())
		require.EqualValues(t, 1, node.Status().Timeline)
	})
}

func TestReinitialize(t *testing.T) {
	withCluster(t, func(t *testing.T, c *hatest.Cluster) {
		require.ErrorIs(t, c.Node("pg1").Reinitialize(ha.ReinitializeOptions{}), ha.ErrRejected)
		require.NoError(t, c.Node("pg2").Reinitialize(ha.ReinitializeOptions{}))
		c.WaitFor("the replica to stop", func() bool { return !c.Node("pg2").Status().Streaming })
		c.WaitForReplicas()
	})
}

func TestSubscribe(t *testing.T) {
	withCluster(t, func(t *testing.T, c *hatest.Cluster) {
		ctx, cancel := context.WithCancel(t.Context())
		subscription := c.Node("pg2").Subscribe(ctx)
		c.Switchover("pg2")
		cancel()
		var kinds []string
		for e := range subscription {
			kinds = append(kinds, e.Kind)
		}
		require.Contains(t, kinds, events.BecamePrimary)

		c.Kill("pg3")
		_, open := <-c.Node("pg3").Subscribe(t.Context())
		require.False(t, open)
	})
}
