package agent

import (
	"context"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/core/planned"
	"github.com/pgregent/pgregent/internal/ops"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/cluster"
)

// StartRollingRestart calls ops.StartRollingRestart with the host's clock.
func (n *Node) StartRollingRestart(ctx context.Context, q api.RollingRestartRequest) (api.RollingRestartStatus, error) {
	return ops.StartRollingRestart(ctx, nonWakingCluster{n}, q, n.host.Date)
}

// CancelRollingRestart calls ops.CancelRollingRestart.
func (n *Node) CancelRollingRestart(ctx context.Context) (existed bool, err error) {
	return ops.CancelRollingRestart(ctx, nonWakingCluster{n})
}

// nonWakingCluster is an ops.Cluster whose writes start no extra HA cycle. This member learns of them from the DCS,
// like the other members that act on them.
type nonWakingCluster struct{ *Node }

// Commit implements ops.Cluster.
func (w nonWakingCluster) Commit(ctx context.Context, txn dcs.Txn) (err error) {
	w.host.Do(func() { _, err = w.store.Commit(ctx, txn) })
	return err
}

// updateRollingRestart carries out planned.UpdateRollingRestart.
func (n *Node) updateRollingRestart(ctx context.Context, r cluster.RollingRestart) error {
	txn := ops.RollingRestartTxn(r)
	if r.Step.Method == cluster.RestartBySwitchover {
		txn = ops.WithFailoverKey(txn, n.store.Cluster, cluster.Failover{Leader: r.Step.Member})
	} else {
		txn = ops.WithStepSwitchoverWithdrawn(txn, n.store.Cluster)
	}
	if err := n.lease.Commit(ctx, txn); err != nil {
		return err
	}
	if r.State == cluster.OperationFailed {
		n.log.Warn("rolling restart failed", "cause", r.Failure(), "restarted", r.Restarted)
		return nil
	}
	n.log.Info("updated rolling restart in DCS", component.OmitEmptyAttrs("state", r.State, "step", r.Step.Member,
		"method", r.Step.Method, "restarted", len(r.Restarted))...)
	return nil
}

// failRollingRestart stops the rolling restart because this member cannot carry out its step.
func (n *Node) failRollingRestart(ctx context.Context, why string) error {
	return n.updateRollingRestart(ctx, n.store.RollingRestart.Failed(n.cfg.Name+": "+why))
}

// rollingRestartView returns the policy's view of an active rolling restart.
func (n *Node) rollingRestartView() planned.RollingRestart {
	r := n.store.RollingRestart
	if !r.Active() {
		return planned.RollingRestart{}
	}
	v := planned.RollingRestart{VersionAge: n.host.Now() - n.store.RollingRestartSeenAt, PostmasterStart: n.publishedPostmasterStart()}
	v.FellBack = n.fellBackAt > n.store.RollingRestartSeenAt
	if !r.ScheduledAt.IsZero() {
		v.ScheduledIn = r.ScheduledAt.Sub(n.host.Date())
	}
	return v
}

// publishedPostmasterStart returns the postmaster's start time for the member key, in Unix microseconds. It is 0 unless
// a rolling restart is in progress and PostgreSQL responds.
func (n *Node) publishedPostmasterStart() int64 {
	if !n.store.RollingRestart.InProgress() || !n.server.Responding {
		return 0
	}
	return n.server.PostmasterStart.UnixMicro()
}
