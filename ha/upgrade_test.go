package ha_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha"
	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/ha/hatest"
	"github.com/pgregent/pgregent/ha/health"
	"github.com/pgregent/pgregent/internal/agent/nodeaccess"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/ops"
	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/testing/fakepg"
	"github.com/pgregent/pgregent/internal/wire/topology"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/problem"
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

// A proxy with thousands of sessions can need minutes to prepare them.
func TestUpgradeWaitsForWorkingProxy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := hatest.Start(t, hatest.Options{})
		node := c.Node(c.WaitForLeader())
		c.WaitForReplicas()
		c.WaitFor("a dry run passes", func() bool {
			_, err := node.Admin().Upgrade(t.Context(), admin.UpgradeOptions{To: 18, DryRun: true})
			return err == nil
		})
		report := nodeaccess.Agent(node).Report
		stream := report().Proxies.Add(health.Proxy{ID: "proxy"}, true)
		upgraded := make(chan error, 1)
		go func() {
			_, err := node.Admin().Upgrade(t.Context(), admin.UpgradeOptions{To: 18})
			upgraded <- err
		}()
		c.WaitFor("the preparation is announced", func() bool { return report().Preparation.ID != 0 })
		for range 3 * time.Minute / topology.PrepareCheckInInterval {
			report().Proxies.CheckIn("proxy", "", "", 0)
			<-time.After(topology.PrepareCheckInInterval)
			require.NotZero(t, report().Preparation.ID)
			require.True(t, report().Writable)
		}
		report().Proxies.CheckIn("proxy", "", stream.AnnouncementID(report().Preparation.ID), 0)
		require.NoError(t, <-upgraded)
	})
}

// ownerCodeServer has a schema whose primary can be upgraded only if the role app is trusted.
type ownerCodeServer struct{ *fakepg.Fake }

func (s ownerCodeServer) Capabilities() postgres.Capabilities {
	caps := s.Fake.Capabilities()
	caps.Features = feature.Capabilities{Upgrade: s, Reporter: s}
	return caps
}

func (s ownerCodeServer) CheckUpgrade(ctx context.Context, target feature.UpgradeTarget) (feature.UpgradeCheck, error) {
	check, err := s.Fake.CheckUpgrade(ctx, target)
	if isPrimary := check.Outage > 0; isPrimary && !slices.Contains(target.TrustedOwners, "app") {
		check.Blockers = []problem.Problem{{Cause: "app is not trusted"}}
	}
	return check, err
}

func TestOnlyTheLeadersAPITrustsOwners(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var store dcs.Store
		c := hatest.Start(t, hatest.Options{Configure: func(config *ha.Config) {
			config.Postgres = ownerCodeServer{config.Postgres.(*fakepg.Fake)}
			store = config.Store
		}})
		ctx := t.Context()
		record := func() cluster.Upgrade {
			snapshot, err := store.Read(ctx)
			require.NoError(t, err)
			return cluster.FromSnapshot(snapshot).Upgrade
		}
		trusting := admin.UpgradeOptions{To: 18, DryRun: true, TrustOwners: []string{"app"}}
		c.WaitFor("a dry run passes", func() bool {
			_, err := c.Node("pg1").Admin().Upgrade(ctx, trusting)
			return err == nil
		})
		trusted := record()
		_, err := c.Node("pg2").Admin().Upgrade(ctx, trusting)
		require.ErrorIs(t, err, admin.ErrRejected)
		_, err = c.Node("pg1").Admin().Upgrade(ctx, admin.UpgradeOptions{To: 18, DryRun: true})
		require.ErrorIs(t, err, admin.ErrFailed)

		t.Log("a writer of the DCS repeats the request that was trusted")
		trusted.Key = record().Key
		trusted.State = cluster.UpgradePreflight
		_, err = store.Commit(ctx, ops.UpgradeTxn(trusted))
		require.NoError(t, err)
		c.WaitFor("the dry run ends", func() bool { return !record().Active() })
		require.Equal(t, cluster.OperationFailed, record().State)
	})
}
