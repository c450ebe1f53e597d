package agent

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Limits of the hard ways to stop: none of them waits for what may never come (hazard A5).
const (
	quitTimeout         = 200 * time.Millisecond // from SIGQUIT to SIGKILL, as the guard's own ladder has it
	fastShutdownTimeout = 30 * time.Second       // for a fast shutdown that nobody waits for
)

// Limits of a planned change of the leader.
const (
	// receiveTimeout is how long its target may take to have what was written here when it was looked at.
	receiveTimeout = 5 * time.Second
	// takeoverTimeout is how long whoever takes over has for it, before what is left of the old server, which may be sending
	// the last WAL, is ended for this node to go on.
	takeoverTimeout = 3 * time.Second
	// releaseRetryInterval is between two tries to release the lease. The loop reads the store meanwhile.
	releaseRetryInterval = 100 * time.Millisecond
)

// demotion is one planned way down, as the loop knew things when it began.
type demotion struct {
	epoch  uint64
	target string        // cluster.RemotePrimary: the cluster follows another one, and this node goes on leading it
	anyway bool          // this node stops for good: without a target the lease goes to whoever has all of the WAL
	limit  time.Duration // of each step
	// a target that is asked whether it has everything before the lease is released; see patroniHas
	waits     cluster.Member
	to        cluster.Member
	consumers map[string]wal.LSN // of logical slots, where they are
	// unhealthy is why this primary is expected to fail, such as a full disk. It is empty for a healthy one.
	unhealthy string
}

func (n *Node) beginDemote(ctx context.Context, a policy.Demote) {
	n.server.expectEnd(true)
	d := demotion{epoch: n.lease.epoch(), target: a.Target, anyway: a.Anyway, limit: n.config.PrimaryStopTimeout}
	if d.limit <= 0 {
		d.limit = 30 * time.Second
	}
	d.to, _ = n.store.Member(a.Target)
	if d.to.Name != "" && d.to.Pgregent == "" {
		d.waits = d.to
	}
	d.consumers = n.slots.consumers()
	d.unhealthy = n.yieldReason()
	n.tasks.start(ctx, policy.TaskDemote, a.Target, func(ctx context.Context, _ *task) error {
		return n.demote(ctx, d)
	})
}

// demote is the planned way down. The checkpoint runs while writes still flow, so that the one at shutdown is short.
// The lease goes on as soon as the guard has a proof: an archiver or a replica that is slow to receive does not hold it
// (hazard A19).
func (n *Node) demote(ctx context.Context, d demotion) error {
	if err := n.beforeDemotion(ctx, &d); err != nil {
		return err
	}
	n.trace.step(stepStop)
	plan := n.server.planShutdown(ctx, d.target)
	stop, cancel := n.host.Within(ctx, d.limit)
	n.server.expediteShutdown(stop, plan, func([]string) {}) // Retire returns at the checkpoint; see stopRest.
	n.writeTracker.stopping(n.host.Now())
	proof, err := n.guard.Retire(stop, d.epoch)
	cancel()
	if err != nil {
		n.log.Warn("PostgreSQL did not stop in time; stopping it at once", "limit", d.limit, "error", err)
		if err := n.guard.stopHard(ctx); err != nil {
			return err
		}
		if err := n.guard.CloseEpoch(ctx, d.epoch); err != nil {
			return err
		}
	}
	n.trace.step(stepRelease)
	n.publisher.notify(callbacks.OnStop, cluster.RoleDemoted, d.epoch)
	status := n.server.observeNow(ctx)
	clean := err == nil && status.Control.State == postgres.ControlShutDown
	if err == nil && !clean && d.unhealthy != "" {
		// PostgreSQL crashed in its shutdown checkpoint. Starting it again here would only repeat that.
		n.tasks.stepDown(d.unhealthy)
	}
	kept := error(nil)
	if clean {
		kept = n.peers.awaitPatroniCandidate(ctx, d.waits, status.Control.Checkpoint.LSN)
	}
	var unreleased error
	err = n.inLoop(ctx, func() error {
		n.server.setStatus(status)
		n.closeEpoch()
		if proof == fence.ProofShutdown && clean && kept == nil && d.target != cluster.RemotePrimary {
			unreleased = n.release(ctx, policy.Release{Target: d.target}, proof)
		}
		return nil
	})
	switch {
	case err != nil:
		return err
	case kept != nil:
		// nothing was released: this node takes the lease anew, and nobody comes in between
		return errors.Join(kept, n.guard.stopHard(ctx))
	case d.target == cluster.RemotePrimary: // the other cluster gets all of the WAL, however far away it is
		if err := n.guard.stopServer(ctx); err != nil {
			return err
		}
	case proof == fence.ProofShutdown:
		n.retryRelease(ctx, d.target, unreleased)
		n.trace.step(stepRest)
		if err := n.stopRemaining(ctx); err != nil {
			return err
		}
	}
	if !clean {
		return fmt.Errorf("PostgreSQL was not shut down cleanly (%s)", status.Control.State)
	}
	return nil
}

// beforeDemotion does what can be done while writes still flow. When it fails nothing was stopped, and this node goes
// on.
func (n *Node) beforeDemotion(ctx context.Context, d *demotion) error {
	n.trace.step(stepCheckpoint)
	n.slots.awaitCandidate(ctx, d.to, d.consumers)
	why := n.server.awaitReceived(ctx, d.target) // before the checkpoint, which may take long
	// On an unhealthy primary the checkpoint may panic, and that would call the handover off.
	if (why == nil || d.anyway) && d.unhealthy == "" {
		if err := n.withTimeout(ctx, d.limit, n.postgres.Checkpoint); err != nil {
			n.log.Warn("the checkpoint before the demotion failed", "error", err)
		}
	}
	if why == nil {
		why = n.server.awaitReceived(ctx, d.target)
	}
	// A primary that must stop in any case does not wait: the promotion terminates whatever blocks replay.
	if mustStop := d.anyway || d.unhealthy != ""; why == nil && !mustStop {
		why = n.server.awaitReplay(ctx, d.target)
	}
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case why != nil && !d.anyway:
		_ = n.inLoop(ctx, func() error { n.server.expectEnd(false); return nil })
		return why
	case why != nil:
		n.log.Warn("the lease goes to whoever has all of the WAL", "why", why)
		d.target, d.waits = "", cluster.Member{}
	}
	n.trace.step(stepBeforeStop)
	n.scripts.beforeStop(ctx, d.limit)     // late: what it does to the clients is undone by nobody if this node goes on
	if d.target != cluster.RemotePrimary { // nobody in this cluster would let the clients go on
		n.pauseClients(ctx)
	}
	return ctx.Err() // replaced by a fence: the script was ended, and waits for nobody
}

// awaitReceived waits until the target has what is written here now. A connection alone proves nothing: a receiver that
// stands still looks well until wal_sender_timeout. Writes go on meanwhile, so what comes later is not waited for.
//
// Safety: this is what keeps an outage short, not what keeps commits. Those are kept by the release, which says where
// the WAL ends.
func (s *server) awaitReceived(ctx context.Context, target string) error {
	if target == "" || target == cluster.RemotePrimary {
		return nil
	}
	began := s.host.Now()
	seen := s.observeNow(ctx)
	mark := seen.Current
	for pause := 2 * time.Millisecond; ; pause = min(2*pause, 200*time.Millisecond) {
		i := slices.IndexFunc(seen.Walsenders, func(w postgres.Walsender) bool { return w.ApplicationName == target })
		switch {
		case i >= 0 && mark != 0 && seen.Walsenders[i].Flushed >= mark:
			return nil
		case s.host.Now()-began < receiveTimeout && s.sleep(ctx, pause):
		case ctx.Err() != nil:
			return ctx.Err()
		case i < 0:
			return fmt.Errorf("%s does not stream from this node, which goes on", target)
		default:
			return fmt.Errorf("%s does not receive the WAL of this node, which goes on: in %v it has got to %v of %v; look at the walreceiver there, and at the network",
				target, receiveTimeout, seen.Walsenders[i].Flushed, mark)
		}
		if seen = s.observeNow(ctx); mark == 0 {
			mark = seen.Current // it had not answered
		}
	}
}

// awaitPatroniCandidate waits until a target that is a Patroni member has received everything. It takes the key leader as soon as
// that is gone, whatever it has, so that it must not be gone before. A pgregent member reads the release, and judges
// itself.
func (p *peers) awaitPatroniCandidate(ctx context.Context, m cluster.Member, end wal.LSN) error {
	if m.APIURL == "" {
		return nil
	}
	began := p.host.Now()
	for pause := 10 * time.Millisecond; ; pause = min(2*pause, 200*time.Millisecond) {
		a := p.ask(ctx, []cluster.Member{m})[0]
		if got := max(a.Status.Received, a.Status.Replayed); a.Err == nil && got >= end {
			return nil
		} else if p.host.Now()-began >= takeoverTimeout || !p.sleep(ctx, pause) {
			return fmt.Errorf("%s has received the WAL up to %v only, and that of %s ends at %v; %s goes on, and nothing is lost",
				m.Name, got, p.cfg.Name, end, p.cfg.Name)
		}
	}
}

// retryRelease sends the release again that failed, while an archiver or walsenders still run: every client waits for
// it.
func (n *Node) retryRelease(ctx context.Context, target string, failed error) {
	for began := n.host.Now(); failed != nil && !errors.Is(failed, dcs.ErrClosed); {
		n.log.Warn("the lease was not released yet", "error", failed)
		if n.host.Now()-began >= takeoverTimeout || !n.sleep(ctx, releaseRetryInterval) {
			return // the next turns do it, once nothing is left
		}
		failed = n.inLoop(ctx, func() error {
			if !n.lease.Unreleased() {
				return nil // it did get through
			}
			return n.release(ctx, policy.Release{Target: target}, fence.ProofShutdown)
		})
	}
}

// stopRemaining ends what is left of a server whose lease has been released, archiver and walsenders, in order. When nobody
// takes the lease over, the receiver that they wait for will not have it all: then they are ended for this node to go
// on.
func (n *Node) stopRemaining(ctx context.Context) error {
	if err := n.guard.stop(ctx, takeoverTimeout, fence.ModeFast); err == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	taker := n.store.successor(ctx)
	if taker == "" {
		n.log.Warn("nobody has taken the lease over: what is left of PostgreSQL is ended, so that this node can go on",
			"after", takeoverTimeout)
		return n.guard.stopHard(ctx)
	}
	if taker == unknownSuccessor { // The candidate may still need the rest of the WAL.
		return n.guard.stopServer(ctx)
	}
	return n.stopPostgres(ctx, postgres.Shutdown{})
}

// unknownSuccessor is the result of taker while the DCS is unreachable.
const unknownSuccessor = "?"

// successor is who has taken the lease since this node's epoch ended; empty: nobody. A store that does not answer counts as
// somebody.
func (s *store) successor(ctx context.Context) string {
	call, cancel := s.host.Within(ctx, time.Second)
	defer cancel()
	snap, err := s.Read(call)
	if err != nil {
		return unknownSuccessor
	}
	leader, _ := snap.Item(lease.KeyLeader)
	if string(leader.Value) == s.cfg.Name {
		return "" // it was not even released
	}
	return string(leader.Value)
}

// fence is the forced way down. It waits for no store, SQL or disk (invariant I21): a fast shutdown while there is
// time, then an immediate one, then SIGKILL.
func (n *Node) fence(ctx context.Context, epoch uint64, left time.Duration) error {
	if err := n.guard.stop(ctx, min(max(left, 0), time.Second), fence.ModeFast); err != nil {
		if err := n.guard.stopHard(ctx); err != nil {
			return err
		}
	}
	if epoch != 0 {
		if err := n.guard.CloseEpoch(ctx, epoch); err != nil {
			return err
		}
	}
	n.publisher.notify(callbacks.OnStop, cluster.RoleDemoted, epoch)
	return n.inLoop(ctx, func() error { n.closeEpoch(); return nil })
}

func (n *Node) stopReplica(ctx context.Context, _ *task) error {
	if n.stopping {
		n.syncRep.awaitRemoval(ctx)
	}
	n.scripts.beforeStop(ctx, fastShutdownTimeout)
	err := n.stopPostgres(ctx, n.server.planShutdown(ctx, ""))
	if err == nil {
		n.publisher.notify(callbacks.OnStop, cluster.RoleReplica, 0)
	}
	return err
}

// stop stops what runs in one way, within limit.
func (g *guard) stop(ctx context.Context, limit time.Duration, mode fence.Mode) error {
	g.writeTracker.stopping(g.host.Now())
	return g.withTimeout(ctx, limit, func(ctx context.Context) error { return g.Stop(ctx, mode) })
}

// stopServer stops what runs, in order while that takes no longer than it may.
func (g *guard) stopServer(ctx context.Context) error {
	err := g.stop(ctx, fastShutdownTimeout, fence.ModeFast)
	if err != nil && ctx.Err() == nil {
		err = g.stopHard(ctx)
	}
	return err
}

// stopHard is an immediate shutdown, and SIGKILL to everything when that takes longer than it may.
func (g *guard) stopHard(ctx context.Context) error {
	err := g.stop(ctx, quitTimeout, fence.ModeImmediate)
	if err == nil || ctx.Err() != nil {
		return err
	}
	if silent := g.withTimeout(ctx, quitTimeout, func(ctx context.Context) error {
		_, err := g.Guard.State(ctx)
		return err
	}); silent != nil {
		g.log.Error("the guard does not answer; ending PostgreSQL without it", "error", silent)
		g.killAll()
	}
	return g.Stop(ctx, fence.ModeKill)
}
