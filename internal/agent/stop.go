package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/agent/dcsstate"
	"github.com/pgregent/pgregent/internal/agent/fencing"
	"github.com/pgregent/pgregent/internal/agent/replication"
	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/core/guardapi"
	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/topology"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Timeouts of a switchover.
const (
	// takeoverTimeout is how long the candidate has to take over. After that, the old server's remaining processes,
	// which may still be sending WAL, are terminated so that this node can resume.
	takeoverTimeout = 3 * time.Second
	// releaseRetryInterval is the time between attempts to release the lease. The loop reads the DCS in between.
	releaseRetryInterval = 100 * time.Millisecond
)

// demotionParams holds the parameters of a planned demotion, captured when it began.
type demotionParams struct {
	epoch          uint64
	target         string        // cluster.RemotePrimary if this node becomes the standby leader
	targetOptional bool          // proceed even without the target; any member with all WAL may take over
	prepared       bool          // the checkpoints have already been run; see policy.Demote
	stepTimeout    time.Duration // timeout of the checkpoints and of before_stop
	stopTimeout    time.Duration // primary_stop_timeout; 0 if it is not set
	// patroniCandidate is a Patroni candidate, which must have all WAL before the release; see
	// AwaitPatroniCandidateCatchUp.
	patroniCandidate cluster.Member
	targetMember     cluster.Member
	logicalSlotLSNs  map[string]wal.LSN // positions of the logical slots
	slotHandover     replication.SlotHandover
	// unhealthyReason is why this primary is expected to fail, such as a full disk. It is empty for a healthy one.
	unhealthyReason string
	isHung          bool // the server answers no query, so the candidate's position cannot be checked
}

func (n *Node) beginDemote(ctx context.Context, a policy.Demote) {
	n.server.ExpectExit(true)
	d := demotionParams{epoch: n.lease.Epoch(), target: a.Target, targetOptional: a.Force, prepared: a.Prepared,
		stopTimeout: max(n.config.PrimaryStopTimeout, 0)}
	d.stepTimeout = cmp.Or(d.stopTimeout, fencing.FastShutdownTimeout)
	d.targetMember, _ = n.store.Member(a.Target)
	if d.targetMember.Name != "" && d.targetMember.Pgregent == "" {
		d.patroniCandidate = d.targetMember
	}
	d.logicalSlotLSNs = n.slots.LogicalSlotTargets()
	d.unhealthyReason = n.preferOtherLeaderReason()
	if d.isHung = a.Force && !n.server.Responding && n.server.LockedOut == ""; d.isHung {
		d.unhealthyReason = cmp.Or(d.unhealthyReason, "its PostgreSQL did not respond")
	}
	n.tasks.start(ctx, policy.TaskDemote, a.Target, func(ctx context.Context, _ *task) error {
		return n.demote(ctx, d)
	})
}

// demote performs a planned demotion. The lease is released as soon as the guard has seen the shutdown checkpoint in
// pg_control or the exit of all processes, without waiting for the archiver, slow replicas or the release of shared
// memory (hazard A19).
func (n *Node) demote(ctx context.Context, d demotionParams) error {
	// prepareDemotion clears d.target if the candidate is behind. That member may be the only standby, so its WAL
	// sender must still be protected during the shutdown.
	candidate := d.target
	if err := n.prepareDemotion(ctx, &d); err != nil {
		return err
	}
	n.tracer.StartPhase(api.StepStop)
	n.sessions.recordHandover()
	plan := n.server.PlanShutdown(ctx, candidate)
	// CloseEpochGracefully returns once the shutdown checkpoint is written. awaitArchiverAndSendersExit waits for the remaining
	// processes.
	stop, cancel := n.server.SuperviseShutdown(ctx, plan, d.stopTimeout, func([]string) {})
	stopBegan := n.host.Now()
	n.writeTracker.RecordStopRequest()
	proof, err := n.guard.CloseEpochGracefully(stop, d.epoch)
	cancel()
	if err != nil {
		n.log.Warn("fast shutdown did not complete; performing immediate shutdown", "duration",
			(n.host.Now() - stopBegan).Round(time.Millisecond), "error", err)
		if err := n.guard.StopImmediate(ctx); err != nil {
			return err
		}
		if err := n.guard.CloseEpoch(ctx, d.epoch); err != nil {
			return err
		}
	}
	n.tracer.StartPhase(api.StepRelease)
	status := n.server.ObserveNow(ctx)
	clean := err == nil && status.Control.State == postgres.ControlShutDown
	if !clean {
		n.publisher.change = roleChange{}
	}
	n.publisher.notifyCallbacks(callbacks.OnStop, cluster.RoleDemoted, d.epoch)
	if err == nil && !clean && d.unhealthyReason != "" {
		// PostgreSQL crashed in its shutdown checkpoint. Starting it again here would only repeat that.
		n.tasks.recordStepDown(d.unhealthyReason)
	}
	kept := error(nil)
	if clean {
		kept = cmp.Or(n.slots.CheckSlotHandover(d.slotHandover),
			n.peers.AwaitPatroniCandidateCatchUp(ctx, d.patroniCandidate, status.Control.Checkpoint.LSN, takeoverTimeout))
	}
	var unreleased error
	err = n.inbox.RunInLoop(ctx, func() error {
		n.server.SetStatus(status)
		n.recordEpochClosed()
		if proof == guardapi.ProofShutdown && clean && kept == nil && d.target != cluster.RemotePrimary {
			unreleased = n.releaseLease(ctx, policy.Release{Target: d.target}, proof)
		}
		return nil
	})
	switch {
	case err != nil:
		return err
	case kept != nil:
		// The lease was not released, so this node reacquires it before any other member can.
		return errors.Join(kept, n.guard.StopImmediate(ctx))
	case d.target == cluster.RemotePrimary: // The remote cluster must get all WAL, however slow it is.
		if err := n.guard.StopFastThenEscalate(ctx); err != nil {
			return err
		}
	case proof == guardapi.ProofShutdown:
		n.retryRelease(ctx, d.target, unreleased)
		n.tracer.StartPhase(api.StepDrain)
		if err := n.awaitArchiverAndSendersExit(ctx); err != nil {
			return err
		}
	}
	if !clean {
		return fmt.Errorf("PostgreSQL was not shut down cleanly (%s)", status.Control.State)
	}
	return nil
}

// prepareDemotion runs the steps of a demotion during which writes are still accepted. If it fails, nothing was stopped
// and this node remains the primary.
func (n *Node) prepareDemotion(ctx context.Context, d *demotionParams) error {
	n.tracer.StartPhase(api.StepCheckpoint)
	began := n.host.Now()
	if !d.prepared && d.unhealthyReason == "" && d.target != cluster.RemotePrimary {
		n.prepareProxiesForDemotion(ctx, d.target)
	}
	n.slots.AwaitCandidateSlots(ctx, d.targetMember, d.logicalSlotLSNs)
	var why error
	if !d.isHung {
		why = n.server.AwaitCandidateFlush(ctx, d.target) // Check before the checkpoint, which may be slow.
	}
	checkpointed := d.prepared && n.host.Now()-began <= maxCheckpointAge
	// On an unhealthy primary the checkpoint may panic, and that would call the handover off.
	if (why == nil || d.targetOptional) && d.unhealthyReason == "" && !checkpointed {
		err := sched.RunWithTimeout(ctx, n.host, d.stepTimeout, func(ctx context.Context) error {
			return n.server.CheckpointUntilShort(ctx, d.stepTimeout, func(string) {})
		})
		if err != nil {
			n.log.Warn("checkpoint before demotion failed", "error", err)
		}
		if why == nil {
			why = n.server.AwaitCandidateFlush(ctx, d.target)
		}
	}
	// A primary that must stop in any case does not wait: the promotion terminates whatever blocks replay.
	if mustStop := d.targetOptional || d.unhealthyReason != ""; why == nil && !mustStop {
		why = n.server.AwaitCandidateReplay(ctx, d.target)
		if why == nil && d.prepared {
			d.slotHandover, why = n.slots.ConfirmSlotHandover(ctx, d.targetMember)
		}
	}
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case why != nil && !d.targetOptional:
		_ = n.inbox.RunInLoop(ctx, func() error { n.server.ExpectExit(false); return nil })
		return why
	case why != nil:
		n.log.Warn("candidate is behind; any member with all WAL may acquire the lease", "candidate", d.target)
		d.target, d.patroniCandidate = "", cluster.Member{}
	}
	n.tracer.StartPhase(api.StepBeforeStop)
	// before_stop runs as late as possible, because nothing undoes its effects if the demotion is canceled.
	n.scripts.runBeforeStop(ctx, d.stepTimeout)
	if d.target != cluster.RemotePrimary {
		// If a remote cluster takes over, no member of this cluster would resume the clients.
		pauseTimeout := topology.PauseTimeout
		if d.unhealthyReason != "" { // This is a failover, which no proxy may delay.
			pauseTimeout = 0
		}
		n.pauseProxies(ctx, pauseTimeout)
		n.shortenLeaseAndPauseClients(ctx)
	}
	return ctx.Err() // A fence may have replaced this task and canceled the script.
}

// retryRelease retries a failed release without waiting for the archiver and WAL senders to exit, because the cluster
// has no primary until it succeeds.
func (n *Node) retryRelease(ctx context.Context, target string, failed error) {
	for began := n.host.Now(); failed != nil && !errors.Is(failed, dcs.ErrClosed); {
		n.log.Warn("failed to release leader lease; retrying", "error", failed)
		if n.host.Now()-began >= takeoverTimeout || !sched.Sleep(ctx, n.host, releaseRetryInterval) {
			return // A later cycle releases the lease, once all processes have exited.
		}
		failed = n.inbox.RunInLoop(ctx, func() error {
			if !n.lease.NeedsRelease() {
				return nil // The earlier attempt succeeded.
			}
			return n.releaseLease(ctx, policy.Release{Target: target}, guardapi.ProofShutdown)
		})
	}
}

// awaitArchiverAndSendersExit waits for the archiver and WAL senders to exit after the lease has been released. If no
// member takes over, the standby that they wait for will not catch up, so they are terminated and this node can resume.
func (n *Node) awaitArchiverAndSendersExit(ctx context.Context) error {
	if err := n.guard.StopWithTimeout(ctx, takeoverTimeout, guardapi.ModeFast); err == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	successor := n.store.NextLeaseHolder(ctx)
	if successor == "" {
		n.log.Warn("no member acquired the released lease; terminating remaining PostgreSQL processes to resume here",
			"timeout", takeoverTimeout)
		return n.guard.StopImmediate(ctx)
	}
	if successor == dcsstate.UnknownSuccessor { // The candidate may still need the rest of the WAL.
		return n.guard.StopFastThenEscalate(ctx)
	}
	return n.stopPostgres(ctx, postgres.ShutdownPlan{})
}

// fencePrimary forcibly stops the primary: a fast shutdown while there is time, then an immediate one, then SIGKILL. It
// never waits for the DCS, SQL or the disk (invariant I21).
func (n *Node) fencePrimary(ctx context.Context, epoch uint64, left time.Duration) error {
	if err := n.guard.StopWithTimeout(ctx, min(max(left, 0), time.Second), guardapi.ModeFast); err != nil {
		if err := n.guard.StopImmediate(ctx); err != nil {
			return err
		}
	}
	if epoch != 0 {
		if err := n.guard.CloseEpoch(ctx, epoch); err != nil {
			return err
		}
	}
	n.publisher.notifyCallbacks(callbacks.OnStop, cluster.RoleDemoted, epoch)
	return n.inbox.RunInLoop(ctx, func() error { n.recordEpochClosed(); return nil })
}

func (n *Node) stopReplica(ctx context.Context, _ *task) error {
	if n.stopping {
		n.syncRep.AwaitRemovalFromSyncSet(ctx)
	}
	n.scripts.runBeforeStop(ctx, fencing.FastShutdownTimeout)
	err := n.stopPostgres(ctx, n.server.PlanShutdown(ctx, ""))
	if err == nil {
		n.publisher.notifyCallbacks(callbacks.OnStop, cluster.RoleReplica, 0)
	}
	return err
}

// stopPostgres performs a fast shutdown that no other member depends on: a restart, the stop of a standby, or the end
// of a former primary whose successor has taken over.
//
// Once the shutdown checkpoint is on disk, an immediate shutdown loses nothing and needs no crash recovery. WAL that
// was not archived or sent stays in pg_wal.
func (n *Node) stopPostgres(ctx context.Context, plan postgres.ShutdownPlan) error {
	untilDrained, drained := n.host.WithTimeout(ctx, sched.NoTimeout)
	defer drained()
	fast, cancel := n.server.SuperviseShutdown(untilDrained, plan, 0, func(lingering []string) {
		n.log.Warn("terminating processes that delay the shutdown after its checkpoint", "processes", lingering)
		drained()
	})
	defer cancel()
	err := n.guard.StopWithTimeout(fast, sched.NoTimeout, guardapi.ModeFast)
	if err != nil && ctx.Err() == nil {
		err = n.guard.StopImmediate(ctx)
	}
	return err
}
