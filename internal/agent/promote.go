package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/problem"
)

// beginPromote starts the promotion task. The task runs pre_promote and durably records the intent before it promotes,
// so that the promotion can be identified after a crash (hazard D4). See intent for the order of steps.
func (n *Node) beginPromote(ctx context.Context, v policy.View, a policy.Promote) {
	epoch, limit := n.lease.epoch(), n.config.PrimaryStartTimeout
	in := intent{Epoch: epoch, ID: a.Promotion.ID, From: v.Server.Branch.End}
	n.tasks.start(ctx, policy.TaskPromote, "", func(ctx context.Context, t *task) error {
		if err := n.scripts.prePromote(ctx, limit); err != nil {
			return err
		}
		if err := n.recordIntent(ctx, t, in); err != nil {
			return err
		}
		n.slots.beforePromotion()
		defer n.postgres.lock()()
		if err := n.beforePromotion(ctx); err != nil {
			return err
		}
		if err := n.guard.AllowPromote(ctx, epoch); err != nil {
			return err
		}
		n.trace.step(stepPromote)
		if err := n.postgres.Promote(ctx); err != nil {
			return err
		}
		n.tasks.endStepDown()
		n.writeTracker.accepting(n.host.Now())
		n.publisher.notify(callbacks.OnRoleChange, cluster.RolePrimary, epoch)
		return nil
	})
}

// trackPromotion records the replay progress of a running promotion, and reports one that is slow or stalled.
func (t *tasks) trackPromotion() {
	stalled, slow := "", ""
	if c := t.Current; c != nil && c.kind == policy.TaskPromote && !c.finishedRunning && c.intended {
		now := t.host.Now()
		if c.replayedAt == 0 || t.server.Replayed > c.replayed {
			c.replayed = t.server.Replayed
			c.replayedAt = now
		}
		timeout := policy.PromotionTimeout(policy.Config{Dynamic: t.config.Dynamic})
		switch {
		case c.stalledFor(now) > timeout/2:
			stalled = "promotion is not making progress"
		case now-c.since > timeout:
			slow = "promotion is waiting for WAL replay, which is making progress"
		}
	}
	t.problems.set(problem.PromotionStalled, stalled, "check the PostgreSQL log, restore_command and recovery_end_command")
	t.problems.set(problem.PromotionSlow, slow, "wait, and afterwards find out why replay was behind")
}

// stalledFor returns how long a promotion has made no progress. The time of pre_promote, which has its own timeout,
// does not count.
func (t *task) stalledFor(now time.Duration) time.Duration {
	if t.finishedRunning || t.replayedAt == 0 {
		return 0
	}
	return now - t.replayedAt
}

// errReplaced ends a promotion whose task has been replaced.
var errReplaced = errors.New("promotion was canceled by a more urgent task")

// errMoved ends a promotion if the server's WAL position has changed since the decision.
var errMoved = errors.New("the WAL position changed after the decision to promote")

// recordIntent durably records the intent of task t. The promotion must not proceed unless it returns nil.
//
// in.From is the position that the decision compared with the lease metadata and the other members. pre_promote may
// have run for a long time since. A server at another position has WAL that was never compared (invariant I12), so the
// promotion is abandoned and decided again.
func (n *Node) recordIntent(ctx context.Context, t *task, in intent) error {
	return n.inLoop(ctx, func() error {
		t.intended = true
		if n.tasks.Current != t || ctx.Err() != nil {
			return errReplaced // For example by a fence. Nothing is promoted, so no intent is needed.
		}
		n.lineage.settleIntent() // An earlier attempt may have succeeded.
		if s := n.server.Status; !s.Responding || s.Role != postgres.RoleReplica || s.Position() != in.From {
			return fmt.Errorf("%w (from %v to %v)", errMoved, in.From, s.Position())
		}
		return n.lineage.recordIntent(in)
	})
}

// intentWait is how long the loop waits for a new promotion task to submit its intent.
const intentWait = 20 * time.Millisecond

// awaitIntent lets a new promotion task write its intent before the loop reads the DCS again, which would prolong the
// outage. A task that is delayed by pre_promote is waited for only once.
func (n *Node) awaitIntent(ctx context.Context) {
	t := n.tasks.Current
	if t == nil || t.kind != policy.TaskPromote || t.finishedRunning || t.intended || n.host.Now()-t.since >= intentWait {
		return
	}
	for until := n.host.Now() + intentWait; n.tasks.Current == t && !t.intended && !t.finishedRunning; {
		if !n.host.Await(ctx, until-n.host.Now(), func() bool { return len(n.inbox) > 0 }) {
			return
		}
		n.drainInbox()
		n.store.forceRead() // The cycle now has more than the echo of its own write to process.
	}
}

// refusedPromotion returns the error of pre_promote if it refused a promotion less than a ttl ago, or "". During that
// time this node leaves the lease to other members.
func (n *Node) refusedPromotion() string {
	l := n.tasks.Last
	if l.Kind != policy.TaskPromote || !l.Permanent || n.host.Now()-l.at >= n.config.TTL {
		return ""
	}
	return l.Failed
}
