package agent

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/postgres"
)

// bootstrap is the creation of a cluster by this very process.
type bootstrap struct {
	Failed  string        // why this node creates no cluster any more; empty: it may
	Seeded  bool          // the key config was written by this node's bootstrap
	Epoch   uint64        // in which the cluster was created; 0: this process created none
	Nonce   string        // of the guard in which that epoch was opened
	Next    time.Duration // when the users of an earlier bootstrap are made again after a failure
	backoff time.Duration
}

// began reports whether this node has taken the lease to create a cluster.
func (b *bootstrap) began(epoch uint64, nonce string, seeded bool) {
	b.Epoch, b.Nonce, b.Seeded = epoch, nonce, seeded
}

// failed says that nothing came of it.
func (b *bootstrap) failed(why error) { b.Failed = why.Error() }

// postpone puts the next try off, longer each time, and returns for how long.
func (b *bootstrap) postpone(now time.Duration) time.Duration {
	b.backoff = min(max(2*b.backoff, prepareMinBackoff), prepareMaxBackoff)
	b.Next = now + b.backoff
	return b.backoff
}

// bootstrapConfig is the dynamic configuration that a new cluster gets: what the file says, with our defaults.
func bootstrapConfig(file map[string]any) map[string]any {
	merged := cluster.DefaultDynamic()
	if file["ttl"] != nil || file["loop_wait"] != nil || file["retry_timeout"] != nil {
		// A file that names one of the three was written with Patroni's others in mind.
		delete(merged, "ttl")
		delete(merged, "loop_wait")
		delete(merged, "retry_timeout")
	}
	ours := maps.Clone(merged)
	maps.Copy(merged, file)
	return cluster.Usable(merged, ours)
}

// firstConfig is the dynamic configuration for a store that has none. A cluster that was there before keeps its last
// one: bootstrap.dcs may have no synchronous_mode or slots by now, or a cluster to follow that is long behind.
func (n *Node) firstConfig() map[string]any {
	if last := n.config.stored(); last != nil && !n.lineage.Unprepared {
		return last
	}
	return bootstrapConfig(n.cfg.Bootstrap)
}

func (n *Node) initdb(ctx context.Context, t *task) error {
	defer n.postgres.lock()()
	if err := n.postgres.Initdb(ctx, func(p postgres.Progress) { t.progress.Store(&p) }); err != nil {
		return err
	}
	made := n.server.observeNow(ctx).Control
	if made.SystemID == "" {
		return errors.New("the new cluster's system identifier cannot be read")
	}
	return n.inLoop(ctx, func() error { return n.lineage.created(made.SystemID, made.TimelineHistory.Tip) })
}

// Pauses between two tries to make the users of a cluster that an earlier process created.
const (
	prepareMinBackoff = 10 * time.Second
	prepareMaxBackoff = 5 * time.Minute
)

// prepareCluster makes the new cluster's users and runs post_bootstrap: once, or again when the agent was killed before
// it had written down that they were done.
//
// Safety. A bootstrap that fails is undone only by the process that took the lease to create the cluster, in that
// epoch: it has never been complete, and its data is kept aside (reference section 5.3). What an earlier process
// created may have been in use for long, and hold the only copy of acknowledged commits (invariant I16): there the
// failure is reported, and tried again after a pause that grows. It is no failure of the task: the server runs, and
// when it crashes it is started again at once.
func (n *Node) prepareCluster(ctx context.Context, epoch uint64) error {
	var unprepared bool
	if err := n.inLoop(ctx, func() error { unprepared = n.lineage.Unprepared; return nil }); err != nil || !unprepared {
		return err
	}
	err := n.postgres.PrepareCluster(ctx)
	switch {
	case err == nil:
		return n.inLoop(ctx, func() error { n.lineage.prepared(); return nil })
	case ctx.Err() != nil:
		return err // this node is stopping, or fenced: the next start goes on with it
	case n.bootstrap.Epoch == epoch:
		return n.abandonBootstrap(ctx, epoch, err)
	}
	return n.inLoop(ctx, func() error {
		n.log.Error("the users of the cluster that this node created earlier are not made yet", "error", err,
			"next_try_in", n.bootstrap.postpone(n.host.Now()))
		return nil
	})
}

// resumeBootstrap goes on with a bootstrap whose agent was restarted while it made the users.
func (n *Node) resumeBootstrap(ctx context.Context) {
	epoch, open := n.lease.Open()
	if !n.lineage.Unprepared || !open || n.server.Role != postgres.RolePrimary || n.host.Now() < n.bootstrap.Next {
		return
	}
	n.tasks.start(ctx, policy.TaskStartPrimary, "", func(ctx context.Context, _ *task) error {
		defer n.postgres.lock()()
		return n.prepareCluster(ctx, epoch)
	})
}

// abandonBootstrap undoes the creation of a cluster whose users or post_bootstrap script failed (reference section
// 5.3): PostgreSQL is ended, its data set aside, and the store left as if nothing had been claimed, so that another
// member can create the cluster. This node does not try again before it is restarted.
func (n *Node) abandonBootstrap(ctx context.Context, epoch uint64, why error) error {
	why = fmt.Errorf("the bootstrap failed: %w", why)
	var nonce string
	if err := n.inLoop(ctx, func() error {
		n.server.expectEnd(true)
		nonce = n.bootstrap.Nonce
		return nil
	}); err != nil {
		return errors.Join(why, err)
	}
	if err := n.guard.stopHard(ctx); err != nil {
		return errors.Join(why, err)
	}
	if err := n.guard.CloseEpoch(ctx, epoch); err != nil {
		return errors.Join(why, err)
	}
	kept, err := n.postgres.AbandonCluster(ctx)
	aside := err == nil
	if err != nil {
		why = fmt.Errorf("%w; its data could not be set aside: %w", why, err)
	} else {
		why = fmt.Errorf("%w; its data is kept in %s", why, kept)
	}
	err = n.inLoop(ctx, func() error {
		n.closeEpoch()
		n.bootstrap.failed(why)
		return n.lineage.abandoned(aside)
	})
	n.log.Error("this node creates no cluster before it is restarted", "why", why)
	err = errors.Join(err, n.awaitKeysRemoved(ctx, epoch, nonce))
	return errors.Join(why, err)
}

// errGuardReplaced ends the attempts to take back what was written for a bootstrap that failed.
var errGuardReplaced = errors.New("the guard that held its lease was replaced, and took the proof with it that nothing of it runs")

// awaitKeysRemoved has the store forget the cluster: until it has, or nobody may ask for it any more.
func (n *Node) awaitKeysRemoved(ctx context.Context, epoch uint64, nonce string) error {
	for ctx.Err() == nil {
		err := n.inLoop(ctx, func() error { return n.removeClusterKeys(ctx, epoch, nonce) })
		switch {
		case err == nil:
			return nil
		case errors.Is(err, errGuardReplaced):
			err = fmt.Errorf("the keys of the failed bootstrap stay in the store: %w; when nothing of the cluster runs any more, `pgregent remove %s` removes them", err, n.cfg.Scope)
			n.log.Error("the store still describes a cluster that does not exist", "why", err)
			return err
		}
		n.log.Warn("the keys of the failed bootstrap are not deleted yet; trying again", "error", err)
		n.sleep(ctx, time.Second)
	}
	return nil // this node is stopping, or fenced
}

// removeClusterKeys takes back what Take wrote for the bootstrap in an epoch, in one transaction. The lease is released,
// and says that there is no cluster. A record that was read since, and is released or another guard's, is success: the
// transaction was performed and its reply lost, or somebody else has cleared the keys.
//
// Safety: this is a release like any other (rule R8). The guard has ended what ran and has closed the epoch, for ever,
// before it is sent, so that whoever reads it may take the lease at once (R4a).
//
// nonce is that of the guard under which the cluster was created. Only that guard closed the epoch; another one in its
// place knows nothing of it, so errForsaken: the record stays, and is waited out like any other (rule R4b).
func (n *Node) removeClusterKeys(ctx context.Context, epoch uint64, nonce string) error {
	r, _, ok, err := n.lease.Record()
	if err == nil && (!ok || r.Epoch != epoch || r.Nonce != nonce || r.State == lease.Released) {
		return nil
	}
	if n.guard.Nonce != nonce {
		return errGuardReplaced
	}
	step, err := n.lease.Release(lease.ProofEmpty, nil)
	if err != nil {
		return err
	}
	if err := step.Forget(); err != nil {
		return err
	}
	step.Txn.If = append(step.Txn.If, dcs.Cond{Key: cluster.KeyInitialize,
		Version: dcs.Version(n.store.Initialize.Version)})
	step.Txn.Then = append(step.Txn.Then, dcs.Delete(cluster.KeyInitialize))
	if n.bootstrap.Seeded {
		step.Txn.Then = append(step.Txn.Then, dcs.Delete(cluster.KeyConfig))
	}
	res, err := n.lease.send(ctx, step.Txn)
	n.lease.Settle(step, res, err)
	return err
}
