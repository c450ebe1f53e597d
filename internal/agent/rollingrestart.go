package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/policy"
	"github.com/pgregent/pgregent/internal/sched"
)

// StartRollingRestart checks a request and stores it in the DCS, from where the members carry it out. The error is a
// *api.Refusal.
func (n *Node) StartRollingRestart(ctx context.Context, q api.RollingRestartRequest) (api.RollingRestartStatus, error) {
	var status api.RollingRestartStatus
	err := n.changeRollingRestart(ctx, func(c cluster.Cluster) (dcs.Txn, error) {
		operation := cluster.NewOperation(cluster.KindRollingRestart, c.RollingRestart.Key, "", n.host.Date())
		r := cluster.RollingRestart{Operation: operation, ScheduledAt: q.At,
			IfPending: q.Pending, AllowDegraded: q.AllowDegraded,
			TimeoutSec: int(math.Ceil(cmp.Or(q.Timeout, api.DefaultRollingRestartTimeout).Seconds()))}
		if err := checkRollingRestart(c, r); err != nil {
			return dcs.Txn{}, err
		}
		if q.At.IsZero() {
			for _, m := range c.Members {
				r.Members = append(r.Members, m.Name)
			}
		}
		status = api.NewRollingRestartStatus(c, r)
		if q.DryRun {
			status.State = api.RollingPlanned
			return dcs.Txn{}, nil
		}
		txn := rollingRestartTxn(r)
		txn.If = append(txn.If, dcs.Cond{Key: cluster.KeyUpgrade, Version: dcs.Version(c.Upgrade.Version)})
		return txn, nil
	})
	return status, err
}

// checkRollingRestart returns a *api.Refusal if the new rolling restart r cannot be accepted. A scheduled one needs a
// healthy cluster only when it is due.
func checkRollingRestart(c cluster.Cluster, r cluster.RollingRestart) error {
	op := policy.OpRollingRestart
	if !r.ScheduledAt.IsZero() {
		op = policy.OpScheduledRollingRestart
	}
	if why := policy.WhyExcluded(c, op, r.RequestedAt); why != "" {
		return &api.Refusal{Conflict: true, Text: why}
	}
	if why := policy.WhyNoRollingRestart(c, r); why != "" {
		return &api.Refusal{Text: why}
	}
	if !r.ScheduledAt.IsZero() {
		return nil
	}
	if _, ok := c.Member(c.Leader.Name); !ok {
		return &api.Refusal{Text: "the cluster has no leader; `pgregent explain` shows why"}
	}
	if why := policy.WhyMemberNotUp(c); why != "" {
		return &api.Refusal{Text: why + "; all members must be up, so repair that member first"}
	}
	return nil
}

// CancelRollingRestart cancels the active rolling restart, or dismisses a failed one, and reports whether there was
// either. A member that has begun to shut down completes its restart or switchover. The error is a *api.Refusal.
func (n *Node) CancelRollingRestart(ctx context.Context) (existed bool, err error) {
	err = n.changeRollingRestart(ctx, func(c cluster.Cluster) (dcs.Txn, error) {
		r := c.RollingRestart
		if existed = r.Active() || r.State == cluster.OperationFailed; !existed {
			return dcs.Txn{}, nil
		}
		r.State = cluster.OperationCanceled
		r.Step = cluster.RestartStep{}
		return withdrawSwitchover(rollingRestartTxn(r), c), nil
	})
	return existed, err
}

// changeRollingRestart commits the transaction that change derives from the DCS, unless it is empty. It starts over
// after a concurrent write.
func (n *Node) changeRollingRestart(ctx context.Context, change func(cluster.Cluster) (dcs.Txn, error)) error {
	_, err := sched.Do(n.host, func() (struct{}, error) {
		for {
			snap, err := n.store.Read(ctx)
			if err != nil {
				return struct{}{}, &api.Refusal{Text: "failed to read from DCS: " + err.Error(), Err: errors.Join(api.ErrUnavailable, err)}
			}
			txn, err := change(cluster.FromSnapshot(snap))
			if err != nil || len(txn.Then) == 0 {
				return struct{}{}, err
			}
			if _, err = n.store.Commit(ctx, txn); !errors.Is(err, dcs.ErrConflict) {
				return struct{}{}, rollingRestartWriteError(err)
			}
		}
	})
	return err
}

func rollingRestartWriteError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, dcs.ErrUnknown):
		return &api.Refusal{Text: fmt.Sprintf("the write to the DCS may or may not have succeeded (%v); check `pgregent list`", err),
			Err: errors.Join(api.ErrOutcomeUnknown, err)}
	}
	return &api.Refusal{Text: "failed to write to DCS: " + err.Error(), Err: errors.Join(api.ErrUnavailable, err)}
}

// rollingRestartTxn returns the transaction that writes r, provided that the key still has the version in r.
func rollingRestartTxn(r cluster.RollingRestart) dcs.Txn {
	return dcs.Txn{
		If:   []dcs.Cond{{Key: cluster.KeyRollingRestart, Version: dcs.Version(r.Version)}},
		Then: []dcs.Op{dcs.Put(cluster.KeyRollingRestart, cluster.EncodeOperation(r))},
	}
}

// withFailoverKey adds a write of the failover key to txn, provided that the key is still as in c.
func withFailoverKey(txn dcs.Txn, c cluster.Cluster, f cluster.Failover) dcs.Txn {
	txn.If = append(txn.If, dcs.Cond{Key: cluster.KeyFailover, Version: dcs.Version(c.Failover.Version)})
	txn.Then = append(txn.Then, dcs.Put(cluster.KeyFailover, cluster.EncodeFailover(f)))
	return txn
}

// withdrawSwitchover adds the removal of the switchover request to txn, if the current step in c has made one.
func withdrawSwitchover(txn dcs.Txn, c cluster.Cluster) dcs.Txn {
	step, f := c.RollingRestart.Step, c.Failover
	isOwnRequest := f.Leader == step.Member && f.Candidate == "" && f.Site == "" && f.ScheduledAt.IsZero()
	if step.Method != cluster.RestartBySwitchover || !isOwnRequest {
		return txn
	}
	return withFailoverKey(txn, c, cluster.Failover{})
}

// updateRollingRestart carries out policy.UpdateRollingRestart.
func (n *Node) updateRollingRestart(ctx context.Context, r cluster.RollingRestart) error {
	txn := rollingRestartTxn(r)
	if r.Step.Method == cluster.RestartBySwitchover {
		txn = withFailoverKey(txn, n.store.Cluster, cluster.Failover{Leader: r.Step.Member})
	} else {
		txn = withdrawSwitchover(txn, n.store.Cluster)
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

// refuseRestartStep stops the rolling restart because this member cannot carry out its step.
func (n *Node) refuseRestartStep(ctx context.Context, why string) error {
	return n.updateRollingRestart(ctx, n.store.RollingRestart.Failed(n.cfg.Name+": "+why))
}

// rollingRestartView returns the policy's view of an active rolling restart.
func (n *Node) rollingRestartView() policy.RollingRestart {
	r := n.store.RollingRestart
	if !r.Active() {
		return policy.RollingRestart{}
	}
	v := policy.RollingRestart{VersionAge: n.host.Now() - n.store.RollingRestartSeenAt, PostmasterStart: n.publishedPostmasterStart()}
	v.FellBack = n.fellBackAt > n.store.RollingRestartSeenAt
	if !r.ScheduledAt.IsZero() {
		v.ScheduledIn = r.ScheduledAt.Sub(n.host.Date())
	}
	return v
}

// publishedPostmasterStart returns the value of cluster.Member.PostmasterStart.
func (n *Node) publishedPostmasterStart() int64 {
	if !n.store.RollingRestart.InProgress() || !n.server.Responding {
		return 0
	}
	return n.server.PostmasterStart.UnixMicro()
}
