package agent

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/problemcode"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// beginPromote starts the promotion task. PostgreSQL writes the promotion's ID to the new history file, so the
// timeline can be identified after any crash (hazard D4).
func (n *Node) beginPromote(ctx context.Context, v policy.View, a policy.Promote) {
	epoch, limit := n.lease.Epoch(), n.config.PrimaryStartTimeout
	blocked := n.slots.SlotsToBlock(v.Server.Branch.End.Timeline, n.lineage.CreatedCurrentTimeline())
	n.tasks.start(ctx, policy.TaskPromote, "", func(ctx context.Context, t *task) error {
		if err := n.scripts.runPrePromote(ctx, limit); err != nil {
			return err
		}
		if err := n.recheckPromotionDecision(ctx, t, v.Server.Branch.End); err != nil {
			return err
		}
		n.slots.LogUnreadySlots()
		defer n.postgres.Lock()()
		if err := n.slots.Block(ctx, blocked); err != nil {
			return err
		}
		if err := n.setSyncStandbysForPromotion(ctx); err != nil {
			return err
		}
		if err := n.stateDir.Flush(ctx); err != nil {
			// The setting that rejects clients must be on disk before the promotion, in case the agent restarts.
			return err
		}
		if err := n.checkMayBecomePrimary(epoch); err != nil {
			return err
		}
		if err := n.guard.AllowPromote(ctx, epoch); err != nil {
			return err
		}
		if v.Server.Restore.Present {
			// Remove the recovery target from the configuration afterwards. Every later backup would contain it, and
			// PostgreSQL cannot recover a backup to a target that precedes it.
			defer n.postgres.MarkSettingsDue()
		}
		n.tracer.StartPhase(api.StepPromote)
		begun := n.host.Date()
		if err := n.postgres.Promote(ctx, a.Promotion.ID, a.Promotion.Timeline); err != nil {
			return err
		}
		t.hasPromoted = true
		n.tasks.clearStepDown()
		n.writeTracker.RecordWritesStarted(begun)
		n.publisher.notifyCallbacks(callbacks.OnRoleChange, cluster.RolePrimary, epoch)
		if err := n.slots.Block(ctx, blocked); err != nil {
			n.log.Warn("failed to update PostgreSQL; will retry", "update", "replication slots", "error", err)
		}
		return nil
	})
}

// trackPromotionProgress records the replay progress of a running promotion, and reports one that is slow or stalled.
func (t *tasks) trackPromotionProgress() {
	stalled, slow := "", ""
	if c := t.Current; c != nil && c.kind == policy.TaskPromote && c.isPromoting() {
		now := t.Host.Now()
		if c.replayAdvancedAt == 0 || t.server.Replayed > c.replayLSN {
			c.replayLSN = t.server.Replayed
			c.replayAdvancedAt = now
		}
		timeout := policy.PromotionTimeout(policy.Config{Dynamic: t.config.Dynamic})
		switch {
		case c.promotionStalledFor(now) > timeout/2:
			stalled = "promotion is not making progress"
		case now-c.startedAt > timeout:
			slow = "promotion is waiting for WAL replay, which is making progress"
		}
	}
	t.Problems.Set(problemcode.PromotionStalled, stalled, "check the PostgreSQL log, restore_command and recovery_end_command")
	t.Problems.Set(problemcode.PromotionSlow, slow, "wait, and afterwards find out why replay was behind")
}

// isPromoting reports whether a promotion is past pre_promote, and PostgreSQL is not yet a primary.
func (t *task) isPromoting() bool { return t.askedToConfirm && !t.hasPromoted && !t.hasReturned }

// promotionStalledFor returns how long a promotion has made no progress. The time of pre_promote, which has its own
// timeout, does not count.
func (t *task) promotionStalledFor(now time.Duration) time.Duration {
	if t.hasReturned || t.replayAdvancedAt == 0 {
		return 0
	}
	return now - t.replayAdvancedAt
}

// errTaskReplaced ends a promotion whose task has been replaced.
var errTaskReplaced = errors.New("promotion was canceled by a more urgent task")

// errWALPositionChanged ends a promotion if the server's WAL position has changed since the decision.
var errWALPositionChanged = errors.New("the WAL position changed after the decision to promote")

// recheckPromotionDecision checks that the decision behind task t still holds. The promotion must not proceed unless it
// returns nil.
//
// from is the position that the decision compared with the lease metadata and the other members. pre_promote may
// have run for a long time since. A server at another position has WAL that was never compared (invariant I12), so the
// promotion is abandoned and decided again.
func (n *Node) recheckPromotionDecision(ctx context.Context, t *task, from wal.Position) error {
	return n.inbox.RunInLoop(ctx, func() error {
		t.askedToConfirm = true
		if n.tasks.Current != t || ctx.Err() != nil {
			return errTaskReplaced // A fence, for example, has replaced the task.
		}
		if s := n.server.Status; !s.Responding || s.Role != postgres.RoleReplica || s.Position() != from {
			return fmt.Errorf("%w (from %v to %v)", errWALPositionChanged, from, s.Position())
		}
		n.lineage.RecordPromotionStarted()
		return nil
	})
}

// promotionRecheckTimeout is how long the loop waits for a new promotion task to ask for confirmation.
const promotionRecheckTimeout = 20 * time.Millisecond

// awaitPromotionRecheck lets a new promotion task get its confirmation before the loop reads the DCS again, which would
// prolong the outage. A task that is delayed by pre_promote is waited for only once.
func (n *Node) awaitPromotionRecheck(ctx context.Context) {
	t := n.tasks.Current
	if t == nil || t.kind != policy.TaskPromote || t.hasReturned || t.askedToConfirm || n.host.Now()-t.startedAt >= promotionRecheckTimeout {
		return
	}
	for until := n.host.Now() + promotionRecheckTimeout; n.tasks.Current == t && !t.askedToConfirm && !t.hasReturned; {
		if !n.host.Await(ctx, until-n.host.Now(), n.inbox.HasPending) {
			return
		}
		n.inbox.Drain()
		// Events other than this node's own renewal have arrived, so the next cycle must read the DCS.
		n.store.ForceReadNextCycle()
	}
}

// recentPrePromoteFailure returns the error of pre_promote if it refused a promotion less than a ttl ago, or "". During
// that time this node leaves the lease to other members.
func (n *Node) recentPrePromoteFailure() string {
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
	if n.syncRep.DecideRejectClientsAtStart(n.wasLastPrimary()) {
		s := n.config.Settings.ForRole(n.settingsRoleName(postgres.RoleReplica))
		s.RejectClients = true
		if _, err := n.postgres.ApplySettings(ctx, s, postgres.RoleReplica, postgres.Upstream{Keep: true}); err != nil {
			return fmt.Errorf("reject client connections until synchronous standbys catch up: %w", err)
		}
	}
	return n.syncRep.SetStandbyNamesToVoters(ctx)
}

// wasLastPrimary reports whether this node may have accepted the cluster's latest writes.
func (n *Node) wasLastPrimary() bool {
	return strings.EqualFold(n.store.Sync.Leader, n.cfg.Name) || n.lineage.CreatedCurrentTimeline()
}

// awaitsPromotion reports whether a replica on this node is going to be promoted.
func (n *Node) awaitsPromotion() bool {
	_, isLeader := n.lease.LatestEpoch()
	return isLeader && !n.config.StandbyCluster
}
