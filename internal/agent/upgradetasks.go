package agent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/internal/agent/fencing"
	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/internal/agent/upgrade"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/core/planned"
	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/topology"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

const (
	// pg_upgrade is abandoned after upgradeTimeoutFactor times the predicted outage, but not before minUpgradeTimeout.
	upgradeTimeoutFactor = 10
	minUpgradeTimeout    = 5 * time.Minute
	// slotDrainTimeout is how long the consumers of logical slots have to catch up while clients are paused.
	slotDrainTimeout = 2 * time.Second
	// pauseRefreshInterval is the time between the calls of Config.BeforeDemotion during a cutover.
	pauseRefreshInterval = 3 * time.Second
	// relinkTimeout limits the transfer of the catalogs and the linking of a standby's files.
	relinkTimeout = time.Hour
)

// startUpgradeTask starts f as a task that has the data directory to itself.
func (n *Node) startUpgradeTask(ctx context.Context, kind policy.TaskKind, member string, f func(context.Context) error) {
	release := n.upgrade.ReserveForTask()
	t := n.tasks.start(ctx, kind, member, func(ctx context.Context, _ *task) error {
		defer release()
		defer n.upgrade.Lock()()
		defer n.postgres.Lock()()
		return f(ctx)
	})
	t.onDone = func(error) { release() } // A task fails without running if the state directory cannot be written.
}

func (n *Node) beginUpgradePrimary(ctx context.Context) error {
	if err := n.lineage.MarkRestartDue(); err != nil {
		// PostgreSQL must be started again even if the cluster is paused in the meantime.
		return err
	}
	u, epoch := n.store.Upgrade, n.lease.Epoch()
	n.server.ExpectExitOf(n.guard.Postmaster.PID)
	n.startUpgradeTask(ctx, planned.TaskUpgradePrimary, "", func(ctx context.Context) error { return n.upgradePrimary(ctx, u, epoch) })
	return nil
}

// upgradePrimary shuts the primary down and runs pg_upgrade. The policy then commits or rolls back.
//
// Safety: as in a restart, the epoch stays open and the loop renews the lease. The guard does not supervise the servers
// that pg_upgrade starts. It need not, because no client or standby can connect to them.
func (n *Node) upgradePrimary(ctx context.Context, u cluster.Upgrade, epoch uint64) error {
	n.tracer.StartPhase(api.StepBeforeStop)
	began := n.host.Now()
	n.report.prepareProxies(ctx, "", requestedPrepareTimeout)
	if n.host.Now()-began > policy.PreparationValidity { // The shutdown checkpoint would be long again.
		if err := sched.RunWithTimeout(ctx, n.host, fencing.FastShutdownTimeout, n.postgres.Checkpoint); err != nil {
			n.log.Warn("checkpoint before upgrade failed", "error", err)
		}
	}
	n.scripts.runBeforeStop(ctx, fencing.FastShutdownTimeout)
	stopRefreshing := n.keepClientsPaused(ctx)
	defer stopRefreshing()
	drainErr := sched.RunWithTimeout(ctx, n.host, slotDrainTimeout, n.postgres.DrainSlots)
	if ctx.Err() != nil {
		stopRefreshing()
		if t := n.tasks.Current; t != nil && t.kind == planned.TaskUpgradePrimary { // No fence has replaced this task.
			n.publisher.notifyCallbacks(callbacks.OnRestart, cluster.RolePrimary, epoch) // Callbacks resume the clients.
		}
		return ctx.Err()
	}
	plan := n.server.PlanShutdown(ctx, "")
	if drainErr == nil {
		// The consumers of logical slots have kept up, so their WAL senders stay connected to confirm the remaining
		// WAL.
		plan.Expendable = slices.DeleteFunc(plan.Expendable, func(w postgres.Walsender) bool { return w.Logical })
	} else { // UpgradePrimary fails later if a consumer has really missed a change.
		n.log.Warn("consumers of logical slots did not confirm all WAL; continuing the upgrade", "error", drainErr)
	}
	n.tracer.StartPhase(api.StepStop)
	if err := n.stopPostgres(ctx, plan); err != nil {
		return err
	}
	if state := n.server.ObserveNow(ctx).Control.State; state != postgres.ControlShutDown {
		return fmt.Errorf("PostgreSQL was not shut down cleanly (%s)", state)
	}
	n.tracer.StartPhase(string(planned.TaskUpgradePrimary))
	timeout := max(upgradeTimeoutFactor*u.PredictedOutage, minUpgradeTimeout)
	return sched.RunWithTimeout(ctx, n.host, timeout, func(ctx context.Context) error {
		return n.postgres.UpgradePrimary(ctx, u.ID)
	})
}

// keepClientsPaused pauses the proxies and calls Config.BeforeDemotion. It repeats that call until stop is called, because its poolers
// resume their clients if they are paused for longer than an ordinary demotion takes. Unlike
// shortenLeaseAndPauseClients, it does not shorten the lease, which has to survive the I/O load of pg_upgrade.
func (n *Node) keepClientsPaused(ctx context.Context) (stop func()) {
	n.pauseProxies(ctx, topology.PauseTimeout)
	n.scripts.runBeforeDemotion(ctx)
	stopped, returned := false, false
	n.host.Go(func() {
		for !n.host.Await(ctx, pauseRefreshInterval, func() bool { return stopped }) && ctx.Err() == nil {
			n.scripts.runBeforeDemotion(ctx)
		}
		returned = true
	})
	return func() {
		// Wait for a call that is still pausing clients. It could otherwise take effect after they have been resumed.
		stopped = true
		n.host.Await(context.WithoutCancel(ctx), sched.NoTimeout, func() bool { return returned })
	}
}

func (n *Node) beginRelink(ctx context.Context, a planned.Relink) {
	id := n.store.Upgrade.ID
	source, _ := n.store.Member(a.Member)
	n.startUpgradeTask(ctx, planned.TaskRelink, a.Member, func(ctx context.Context) error {
		if source.APIURL == "" {
			return fmt.Errorf("%s, which has the new catalogs, is not in the DCS", a.Member)
		}
		ctx, cancel := n.host.WithTimeout(ctx, relinkTimeout)
		defer cancel()
		stream, err := sched.Call(n.host, func() (io.ReadCloser, error) { return n.deps.openUpgradeStream(ctx, source.APIURL, id) })
		if err != nil {
			return fmt.Errorf("fetch the new catalogs from %s: %w", a.Member, err)
		}
		defer n.host.Call(func() { _ = stream.Close() })
		return n.postgres.RelinkStandby(ctx, id, stream)
	})
}

func (n *Node) beginSwitchVersion(ctx context.Context, a planned.SwitchVersion) error {
	if err := n.lineage.MarkRestartDue(); err != nil {
		// PostgreSQL must be started again even if the cluster is paused, or the upgrade would stay half done.
		return err
	}
	u, id := n.store.Upgrade, n.server.Upgrade().ID
	n.startUpgradeTask(ctx, planned.TaskSwitchVersion, "", func(ctx context.Context) (err error) {
		if a.ForClone {
			err = n.postgres.UpgradeByClone(ctx, u.ID, upgrade.TargetVersion(u))
		} else {
			err = n.postgres.CommitUpgrade(ctx, id)
		}
		// Even a call that fails may have replaced the data.
		return errors.Join(err, n.inbox.RunInLoop(context.WithoutCancel(ctx), func() error {
			n.forgetReplacedData()
			if err == nil {
				n.tasks.LastOutcome.retries = nil // Earlier failures do not apply to the new data.
			}
			n.syncRep.SetStandbysHaveAllData(err == nil && !a.ForClone && u.Leader == n.cfg.Name)
			return nil
		}))
	})
	return nil
}

func (n *Node) beginRollBackUpgrade(ctx context.Context) {
	n.startUpgradeTask(ctx, planned.TaskRollBackUpgrade, "", func(ctx context.Context) error {
		if err := n.postgres.RollBackUpgrade(ctx); err != nil {
			return err
		}
		return n.inbox.RunInLoop(ctx, func() error { n.resetWALEndAndDowntime(); return nil })
	})
}

// forgetReplacedData discards what the components know about a data directory that was replaced within an epoch.
func (n *Node) forgetReplacedData() {
	n.resetWALEndAndDowntime()
	n.rollback.ForgetFlushedPosition()
	n.slots.MarkSyncDue()
	n.walAvailability.ResetAfterClone()
	n.peers.ResetTimelineProbe()
}

// resetWALEndAndDowntime discards the end of the WAL, which pg_upgrade has changed. It also keeps the time of pg_upgrade
// from counting toward primary_start_timeout.
func (n *Node) resetWALEndAndDowntime() {
	n.lineage.SetWALEnd(wal.Position{})
	n.server.ResetDowntime()
}
