package agent

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/internal/agent/journal"
	"github.com/pgregent/pgregent/internal/agent/lineage"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/policy"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/problem"
)

// beginPromote starts the promotion task. The task runs pre_promote and durably records the intent before it promotes,
// so that the promotion can be identified after a crash (hazard D4). See intent for the order of steps.
func (n *Node) beginPromote(ctx context.Context, v policy.View, a policy.Promote) {
	epoch, limit := n.lease.Epoch(), n.config.PrimaryStartTimeout
	in := lineage.PromotionIntent{Epoch: epoch, ID: a.Promotion.ID, From: v.Server.Branch.End}
	n.tasks.start(ctx, policy.TaskPromote, "", func(ctx context.Context, t *task) error {
		if err := n.scripts.runPrePromote(ctx, limit); err != nil {
			return err
		}
		if err := n.recordPromotionIntent(ctx, t, in); err != nil {
			return err
		}
		n.slots.LogUnreadySlots()
		defer n.postgres.Lock()()
		if err := n.setSyncStandbysForPromotion(ctx); err != nil {
			return err
		}
		if err := n.guard.AllowPromote(ctx, epoch); err != nil {
			return err
		}
		n.tracer.StartPhase(journal.StepPromote)
		if err := n.postgres.Promote(ctx); err != nil {
			return err
		}
		n.tasks.endStepDown()
		n.writeTracker.RecordWritesStarted(n.host.Now())
		n.publisher.notifyCallbacks(callbacks.OnRoleChange, cluster.RolePrimary, epoch)
		return nil
	})
}

// trackPromotion records the replay progress of a running promotion, and reports one that is slow or stalled.
func (t *tasks) trackPromotion() {
	stalled, slow := "", ""
	if c := t.Current; c != nil && c.kind == policy.TaskPromote && !c.hasReturned && c.intentSubmitted {
		now := t.host.Now()
		if c.replayAdvancedAt == 0 || t.server.Replayed > c.replayLSN {
			c.replayLSN = t.server.Replayed
			c.replayAdvancedAt = now
		}
		timeout := policy.PromotionTimeout(policy.Config{Dynamic: t.config.Dynamic})
		switch {
		case c.stalledFor(now) > timeout/2:
			stalled = "promotion is not making progress"
		case now-c.startedAt > timeout:
			slow = "promotion is waiting for WAL replay, which is making progress"
		}
	}
	t.problems.Set(problem.PromotionStalled, stalled, "check the PostgreSQL log, restore_command and recovery_end_command")
	t.problems.Set(problem.PromotionSlow, slow, "wait, and afterwards find out why replay was behind")
}

// stalledFor returns how long a promotion has made no progress. The time of pre_promote, which has its own timeout,
// does not count.
func (t *task) stalledFor(now time.Duration) time.Duration {
	if t.hasReturned || t.replayAdvancedAt == 0 {
		return 0
	}
	return now - t.replayAdvancedAt
}

// errTaskReplaced ends a promotion whose task has been replaced.
var errTaskReplaced = errors.New("promotion was canceled by a more urgent task")

// errWALPositionChanged ends a promotion if the server's WAL position has changed since the decision.
var errWALPositionChanged = errors.New("the WAL position changed after the decision to promote")

// recordPromotionIntent durably records the intent of task t. The promotion must not proceed unless it returns nil.
//
// in.From is the position that the decision compared with the lease metadata and the other members. pre_promote may
// have run for a long time since. A server at another position has WAL that was never compared (invariant I12), so the
// promotion is abandoned and decided again.
func (n *Node) recordPromotionIntent(ctx context.Context, t *task, in lineage.PromotionIntent) error {
	return n.inbox.RunInLoop(ctx, func() error {
		t.intentSubmitted = true
		if n.tasks.Current != t || ctx.Err() != nil {
			return errTaskReplaced // For example by a fence. Nothing is promoted, so no intent is needed.
		}
		n.lineage.ResolveIntent() // An earlier attempt may have succeeded.
		if s := n.server.Status; !s.Responding || s.Role != postgres.RoleReplica || s.Position() != in.From {
			return fmt.Errorf("%w (from %v to %v)", errWALPositionChanged, in.From, s.Position())
		}
		return n.lineage.RecordIntent(in)
	})
}

// promotionIntentTimeout is how long the loop waits for a new promotion task to submit its intent.
const promotionIntentTimeout = 20 * time.Millisecond

// awaitPromotionIntent lets a new promotion task write its intent before the loop reads the DCS again, which would
// prolong the outage. A task that is delayed by pre_promote is waited for only once.
func (n *Node) awaitPromotionIntent(ctx context.Context) {
	t := n.tasks.Current
	if t == nil || t.kind != policy.TaskPromote || t.hasReturned || t.intentSubmitted || n.host.Now()-t.startedAt >= promotionIntentTimeout {
		return
	}
	for until := n.host.Now() + promotionIntentTimeout; n.tasks.Current == t && !t.intentSubmitted && !t.hasReturned; {
		if !n.host.Await(ctx, until-n.host.Now(), n.inbox.HasPending) {
			return
		}
		n.inbox.Drain()
		n.store.ForceRead() // The cycle now has more than the echo of its own write to process.
	}
}

// prePromoteRefusal returns the error of pre_promote if it refused a promotion less than a ttl ago, or "". During that
// time this node leaves the lease to other members.
func (n *Node) prePromoteRefusal() string {
	l := n.tasks.LastOutcome
	if l.Kind != policy.TaskPromote || !l.Permanent || n.host.Now()-l.finishedAt >= n.config.TTL {
		return ""
	}
	return l.Failed
}

// setSyncStandbysForPromotion sets synchronous_standby_names to the members that the next election will consult, so
// that the next leader has every commit. If there is no sync key yet, as in a former standby cluster, commits block
// until a synchronous standby is chosen.
func (n *Node) setSyncStandbysForPromotion(ctx context.Context) error {
	if n.syncRep.HoldClients(n.wasLastPrimary()) {
		s := n.config.Settings.For(n.roleName(postgres.RoleReplica))
		s.RejectClients = true
		if _, err := n.postgres.ApplySettings(ctx, s, postgres.RoleReplica, postgres.Upstream{Keep: true}); err != nil {
			n.log.Warn("failed to reject client connections until synchronous standbys catch up", "error", err)
		}
	}
	return n.syncRep.SetStandbyNamesToVoters(ctx)
}

// wasLastPrimary reports whether this node may have accepted the cluster's latest writes.
func (n *Node) wasLastPrimary() bool {
	return strings.EqualFold(n.store.Sync.Leader, n.cfg.Name) || n.lineage.IsOwnTimeline()
}

// awaitsPromotion reports whether a replica on this node is going to be promoted.
func (n *Node) awaitsPromotion() bool {
	_, isLeader := n.lease.LatestEpoch()
	return isLeader && !n.config.StandbyCluster
}
