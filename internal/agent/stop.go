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

// Timeouts of a shutdown. No step may wait indefinitely (hazard A5).
const (
	quitTimeout         = 200 * time.Millisecond // from SIGQUIT to SIGKILL, as in the guard's own escalation
	fastShutdownTimeout = 30 * time.Second       // when no other member waits for the shutdown
)

// Timeouts of a switchover.
const (
	// receiveTimeout is how long the candidate has to receive the WAL written so far.
	receiveTimeout = 5 * time.Second
	// takeoverTimeout is how long the candidate has to take over. After that, the old server's remaining processes,
	// which may still be sending WAL, are terminated so that this node can resume.
	takeoverTimeout = 3 * time.Second
	// releaseRetryInterval is the time between attempts to release the lease. The loop reads the DCS in between.
	releaseRetryInterval = 100 * time.Millisecond
)

// demotion holds the parameters of a planned demotion, captured when it began.
type demotion struct {
	epoch  uint64
	target string        // cluster.RemotePrimary if this node becomes the standby leader
	anyway bool          // proceed even without the target; any member with all WAL may take over
	limit  time.Duration // timeout of each step
	// waits is a Patroni candidate, which must have all WAL before the release; see awaitPatroniCandidate.
	waits     cluster.Member
	to        cluster.Member
	consumers map[string]wal.LSN // positions of the logical slots
	// unhealthy is why this primary is expected to fail, such as a full disk. It is empty for a healthy one.
	unhealthy string
}

func (n *Node) beginDemote(ctx context.Context, a policy.Demote) {
	n.server.expectEnd(true)
	d := demotion{epoch: n.lease.epoch(), target: a.Target, anyway: a.Force, limit: n.config.PrimaryStopTimeout}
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

// demote performs a planned demotion. A checkpoint runs while writes are still accepted, to shorten the shutdown
// checkpoint. The lease is released as soon as the guard has proof of the shutdown, without waiting for the archiver or
// slow replicas (hazard A19).
func (n *Node) demote(ctx context.Context, d demotion) error {
	// beforeDemotion clears a target that is behind. It may be the only standby, so its WAL sender stays protected.
	candidate := d.target
	if err := n.beforeDemotion(ctx, &d); err != nil {
		return err
	}
	n.trace.step(stepStop)
	plan := n.server.planShutdown(ctx, candidate)
	stop, cancel := n.host.Within(ctx, d.limit)
	n.server.expediteShutdown(stop, plan, func([]string) {}) // Retire returns at the checkpoint; see stopRemaining.
	n.writeTracker.stopping(n.host.Now())
	proof, err := n.guard.Retire(stop, d.epoch)
	cancel()
	if err != nil {
		n.log.Warn("fast shutdown did not complete; performing immediate shutdown", "timeout", d.limit, "error", err)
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
		// The lease was not released, so this node reacquires it before any other member can.
		return errors.Join(kept, n.guard.stopHard(ctx))
	case d.target == cluster.RemotePrimary: // The remote cluster must get all WAL, however slow it is.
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

// beforeDemotion runs the steps of a demotion during which writes are still accepted. If it fails, nothing was stopped
// and this node remains the primary.
func (n *Node) beforeDemotion(ctx context.Context, d *demotion) error {
	n.trace.step(stepCheckpoint)
	n.slots.awaitCandidate(ctx, d.to, d.consumers)
	why := n.server.awaitReceived(ctx, d.target) // Check before the checkpoint, which may be slow.
	// On an unhealthy primary the checkpoint may panic, and that would call the handover off.
	if (why == nil || d.anyway) && d.unhealthy == "" {
		if err := n.withTimeout(ctx, d.limit, n.postgres.Checkpoint); err != nil {
			n.log.Warn("checkpoint before demotion failed", "error", err)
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
		n.log.Warn("candidate is behind; any member with all WAL may acquire the lease", "candidate", d.target, "cause", why)
		d.target, d.waits = "", cluster.Member{}
	}
	n.trace.step(stepBeforeStop)
	// Run it late, because nothing undoes its effects if the demotion is canceled.
	n.scripts.beforeStop(ctx, d.limit)
	if d.target != cluster.RemotePrimary { // Otherwise no member of this cluster would resume the clients.
		n.pauseClients(ctx)
	}
	return ctx.Err() // A fence may have replaced this task and canceled the script.
}

// awaitReceived waits until the target has flushed the WAL written so far. A connection alone proves nothing, because a
// stalled WAL receiver looks healthy until wal_sender_timeout.
//
// This keeps the outage short and is not needed for durability. The release ensures that, by recording the end of the
// WAL.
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
			return fmt.Errorf("%s is not streaming from the primary, which keeps running", target)
		default:
			return fmt.Errorf("%s did not catch up within %v (flushed %v of %v), so the primary keeps running; "+
				"check its WAL receiver and the network", target, receiveTimeout, seen.Walsenders[i].Flushed, mark)
		}
		if seen = s.observeNow(ctx); mark == 0 {
			mark = seen.Current // The first observation failed.
		}
	}
}

// awaitPatroniCandidate waits until a Patroni candidate has received all WAL. Patroni acquires the leader key as soon
// as it is free, whatever WAL it has, so the key must not be released earlier. A pgregent member checks its own
// position against the release.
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
			return fmt.Errorf("%s has received WAL only up to %v, but the WAL of %s ends at %v; %s remains the leader and no data is lost",
				m.Name, got, p.cfg.Name, end, p.cfg.Name)
		}
	}
}

// retryRelease retries a failed release without waiting for the archiver and WAL senders to exit, because the cluster
// has no primary until it succeeds.
func (n *Node) retryRelease(ctx context.Context, target string, failed error) {
	for began := n.host.Now(); failed != nil && !errors.Is(failed, dcs.ErrClosed); {
		n.log.Warn("failed to release leader lease; retrying", "error", failed)
		if n.host.Now()-began >= takeoverTimeout || !n.sleep(ctx, releaseRetryInterval) {
			return // A later cycle releases it, once all processes have exited.
		}
		failed = n.inLoop(ctx, func() error {
			if !n.lease.Unreleased() {
				return nil // The earlier attempt succeeded.
			}
			return n.release(ctx, policy.Release{Target: target}, fence.ProofShutdown)
		})
	}
}

// stopRemaining waits for the archiver and WAL senders to exit after the lease has been released. If no member takes
// over, the standby that they wait for will not catch up, so they are terminated and this node can resume.
func (n *Node) stopRemaining(ctx context.Context) error {
	if err := n.guard.stop(ctx, takeoverTimeout, fence.ModeFast); err == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	taker := n.store.successor(ctx)
	if taker == "" {
		n.log.Warn("no member acquired the released lease; terminating remaining PostgreSQL processes to resume here",
			"timeout", takeoverTimeout)
		return n.guard.stopHard(ctx)
	}
	if taker == unknownSuccessor { // The candidate may still need the rest of the WAL.
		return n.guard.stopServer(ctx)
	}
	return n.stopPostgres(ctx, postgres.Shutdown{})
}

// unknownSuccessor is the result of successor while the DCS is unreachable.
const unknownSuccessor = "?"

// successor returns the member that has acquired the lease since this node's epoch ended, "" if there is none, or
// unknownSuccessor.
func (s *store) successor(ctx context.Context) string {
	call, cancel := s.host.Within(ctx, time.Second)
	defer cancel()
	snap, err := s.Read(call)
	if err != nil {
		return unknownSuccessor
	}
	leader, _ := snap.Item(lease.KeyLeader)
	if string(leader.Value) == s.cfg.Name {
		return "" // The lease has not been released.
	}
	return string(leader.Value)
}

// fence forcibly stops the primary: a fast shutdown while there is time, then an immediate one, then SIGKILL. It never
// waits for the DCS, SQL or the disk (invariant I21).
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

// stop stops the server in the given mode, with a timeout.
func (g *guard) stop(ctx context.Context, limit time.Duration, mode fence.Mode) error {
	g.writeTracker.stopping(g.host.Now())
	return g.withTimeout(ctx, limit, func(ctx context.Context) error { return g.Stop(ctx, mode) })
}

// stopServer performs a fast shutdown and escalates if it times out.
func (g *guard) stopServer(ctx context.Context) error {
	err := g.stop(ctx, fastShutdownTimeout, fence.ModeFast)
	if err != nil && ctx.Err() == nil {
		err = g.stopHard(ctx)
	}
	return err
}

// stopHard performs an immediate shutdown, and kills all processes if it times out.
func (g *guard) stopHard(ctx context.Context) error {
	err := g.stop(ctx, quitTimeout, fence.ModeImmediate)
	if err == nil || ctx.Err() != nil {
		return err
	}
	if silent := g.withTimeout(ctx, quitTimeout, func(ctx context.Context) error {
		_, err := g.Guard.State(ctx)
		return err
	}); silent != nil {
		g.log.Error("guard is not responding; killing PostgreSQL directly", "error", silent)
		g.killAll()
	}
	return g.Stop(ctx, fence.ModeKill)
}
