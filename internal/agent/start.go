package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/ha/rest"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// startPrimary starts PostgreSQL as primary on its own timeline, under the open epoch: the guard refuses without
// (rule R7, hazard A17).
func (n *Node) startPrimary(ctx context.Context, epoch uint64, limit time.Duration) error {
	defer n.postgres.lock()()
	settings := n.loopSettings(ctx, postgres.RolePrimary, true)
	if n.store.Sync.Leader != "" {
		if err := n.waitForVoters(ctx); err != nil {
			return err
		}
	}
	if n.bootstrap.Epoch != epoch || !n.lineage.Unprepared { // A cluster that was just created has no WAL to lose.
		if err := n.rollback.checkWAL(ctx); err != nil {
			return err
		}
	}
	if err := n.startWithin(ctx, limit, postgres.RolePrimary, settings, postgres.Upstream{}, epoch); err != nil {
		return err
	}
	if n.bootstrap.Epoch == epoch { // tendBootstrap goes on with an earlier one
		if err := n.prepareCluster(ctx, epoch); err != nil {
			return err
		}
	}
	n.publisher.notify(callbacks.OnStart, cluster.RolePrimary, epoch)
	return nil
}

// startReplica starts PostgreSQL as a replica. It may recover for hours; limit is how long that is waited for, 0: until
// it is over.
func (n *Node) startReplica(ctx context.Context, s postgres.Settings, up postgres.Upstream, limit time.Duration) error {
	defer n.postgres.lock()()
	if err := n.startWithin(ctx, cmp.Or(limit, noTimeout), postgres.RoleReplica, s, up, 0); err != nil {
		return err
	}
	n.publisher.startedReplica(n.roleName(postgres.RoleReplica))
	return nil
}

// errStillStarting ends a restart whose server did not answer in time; it goes on starting, and the rules for a primary
// that takes too long to start apply (reference section 5.6.3).
var errStillStarting = errors.New("PostgreSQL was started and does not answer within its limit")

// errFollows keeps a task from starting a primary when the cluster has begun to follow another one meanwhile: what
// clients wrote here now would be in no cluster.
var errFollows = errors.New("the cluster follows another one now")

// startWithin is run with a limit. A server that has not answered by then goes on starting.
func (n *Node) startWithin(ctx context.Context, limit time.Duration, role postgres.Role, s postgres.Settings,
	up postgres.Upstream, epoch uint64) error {
	call, cancel := n.host.Within(ctx, limit)
	defer cancel()
	err := n.configureAndStart(call, role, s, up, epoch)
	if err != nil && call.Err() != nil && ctx.Err() == nil {
		return fmt.Errorf("%w (%v): %w", errStillStarting, limit, err)
	}
	return err
}

// configureAndStart configures, starts through the guard, and waits until SQL is answered. A server that ends instead is started once
// more at once when that leads to other settings: the last ones that it ran with.
func (n *Node) configureAndStart(ctx context.Context, role postgres.Role, s postgres.Settings, up postgres.Upstream,
	epoch uint64) error {
	s = s.For(n.roleName(role))
	n.trace.step(stepConfigure)
	if _, err := n.postgres.configure(ctx, s, role, up); err != nil {
		return notStarted(ctx, err)
	}
	defer n.postgres.settingsDue() // what it did not like may show only now
	if role == postgres.RolePrimary && n.config.StandbyCluster {
		return errFollows
	}
	err := n.launch(ctx, role, epoch)
	if !errors.Is(err, postgres.ErrNotRunning) || ctx.Err() != nil {
		return err
	}
	if done, e := n.postgres.configure(ctx, s, role, up); e != nil || !done.Changed {
		return err
	}
	n.log.Warn("PostgreSQL ended when it was started; it is started again with the last settings that it ran with",
		"error", err)
	return n.launch(ctx, role, epoch)
}

// launch starts the configured server through the guard, and waits until SQL is answered.
func (n *Node) launch(ctx context.Context, role postgres.Role, epoch uint64) error {
	cmd, err := n.postgres.Command(ctx, role)
	if err != nil {
		return notStarted(ctx, err)
	}
	if ctx.Err() != nil {
		if role == postgres.RolePrimary { // the directory stays at rest: standby.signal comes back (hazard A17)
			_, err = n.postgres.Command(context.WithoutCancel(ctx), postgres.RoleReplica)
		}
		return errors.Join(ctx.Err(), err)
	}
	n.trace.step(stepStart)
	_, err = n.guard.Start(ctx, fence.StartRequest{
		Path: cmd.Path, Args: cmd.Args, Env: cmd.Env, Dir: cmd.Dir, Log: cmd.Log,
		Primary: role == postgres.RolePrimary, Epoch: epoch,
	})
	if err != nil {
		return notStarted(ctx, err)
	}
	n.post(func() { n.lineage.setWALEnd(wal.Position{}); n.server.requestRefresh() })
	n.trace.step(stepAccept)
	err = n.postgres.WaitAccepting(ctx)
	if err == nil && role == postgres.RolePrimary {
		n.writeTracker.accepting(n.host.Now())
	}
	return err
}

// notStarted is the error of a start that ended before there was a process. Nothing comes of doing the same again,
// unless the guard refused: that is about the lease, or about what is left of another server, and passes.
func notStarted(ctx context.Context, err error) error {
	for _, passes := range []error{fence.ErrRunning, fence.ErrNoEpoch, fence.ErrGuardLost, fence.ErrInUse,
		fence.ErrWatchdog} {
		if errors.Is(err, passes) {
			return err
		}
	}
	if start := (*postgres.StartError)(nil); ctx.Err() != nil || errors.As(err, &start) {
		return err
	}
	return &postgres.StartError{Err: err}
}

// revive notes that a server that is down in pause is to come back, which is the restart that was asked for.
func (n *Node) revive() error {
	err := n.markRestartDue()
	if err == nil {
		n.requests.revive()
	}
	return err
}

// markRestartDue is called before PostgreSQL is stopped, or left down, for a restart.
func (n *Node) markRestartDue() error {
	err := n.lineage.stopsForRequest()
	if err != nil {
		n.requests.respond(&rest.Refusal{Text: textRestartFailed, Err: rest.ErrFailed})
	}
	return err
}

// beginRestart starts the task of a restart, for an operator or because a parameter demands it.
func (n *Node) beginRestart(ctx context.Context, a policy.Restart) error {
	limit, awaited := n.requests.begin(a.Scheduled)
	if err := n.markRestartDue(); err != nil {
		return err
	}
	n.server.expectEndOf(n.guard.Postmaster.PID)
	r := restart{role: postgres.RoleReplica, up: n.upstreamOf(a.Member), start: n.requests.setStartTimeout(limit),
		stop: n.config.PrimaryStopTimeout}
	if a.Primary {
		r.role, r.up, r.epoch = postgres.RolePrimary, postgres.Upstream{}, n.lease.epoch()
	}
	t := n.tasks.start(ctx, policy.TaskRestart, a.Member, func(ctx context.Context, _ *task) error {
		return n.restartServer(ctx, r)
	})
	if awaited {
		t.done = func(err error) {
			switch {
			case errors.Is(err, errStillStarting):
				err = &rest.Refusal{Text: textStillStarting, Err: rest.ErrOutcomeUnknown}
			case err != nil:
				err = &rest.Refusal{Text: textRestartFailed, Err: rest.ErrFailed}
			}
			n.requests.respond(err)
		}
	}
	return nil
}

// restart is how PostgreSQL is restarted.
type restart struct {
	role        postgres.Role
	up          postgres.Upstream
	epoch       uint64
	start, stop time.Duration // limits; stop 0: half a minute
}

// restartServer stops PostgreSQL in order and starts it as what it was.
//
// Safety: nothing here knows whether the lease still holds. The guard does: it starts a primary only under the epoch
// that is open, before its deadline (lease rule R7), and it ends what runs at the deadline whatever this task does. The
// loop goes on renewing meanwhile, and replaces this task by a fence when the lease is lost: then ctx has ended, and
// nothing is started. So the primary that comes back is the only one there can be, on the timeline that it wrote
// before.
func (n *Node) restartServer(ctx context.Context, r restart) error {
	defer n.postgres.lock()()
	if r.stop <= 0 {
		r.stop = fastShutdownTimeout
	}
	n.trace.step(stepConfigure)
	// Settings that changed a moment ago are tried while the old ones still serve.
	try, cancel := n.host.Within(ctx, applyTimeout)
	if _, err := n.postgres.configure(try, n.loopSettings(ctx, r.role, false), r.role, r.up); err != nil {
		n.log.Warn("the settings could not be applied before the restart", "error", err)
	}
	cancel()
	n.trace.step(stepCheckpoint)
	if r.role == postgres.RolePrimary { // while writes still flow, so that the one at shutdown is short
		if err := n.withTimeout(ctx, r.stop, n.postgres.Checkpoint); err != nil {
			n.log.Warn("the checkpoint before the restart failed", "error", err)
		}
	}
	if r.role == postgres.RoleReplica {
		n.syncRep.awaitRemoval(ctx)
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	n.trace.step(stepBeforeStop)
	n.scripts.beforeStop(ctx, r.stop)
	if r.role == postgres.RolePrimary {
		n.pauseClients(ctx)
	}
	n.trace.step(stepStop)
	if err := n.stopPostgres(ctx, n.server.planShutdown(ctx, "")); err != nil {
		return err
	}
	if r.role == postgres.RoleReplica {
		n.slots.copy(ctx)
	}
	settings := n.loopSettings(ctx, r.role, true)
	if err := ctx.Err(); err != nil {
		return err
	}
	if r.role == postgres.RolePrimary {
		if err := n.rollback.checkRestart(ctx); err != nil {
			return err
		}
	}
	if err := n.startWithin(ctx, r.start, r.role, settings, r.up, r.epoch); err != nil {
		return err
	}
	n.publisher.notify(callbacks.OnRestart, n.roleName(r.role), r.epoch)
	return nil
}

// loopSettings are the settings of a role once the turn is over that may be changing them; starts says that a server is
// about to be started with them.
func (n *Node) loopSettings(ctx context.Context, role postgres.Role, starts bool) (s postgres.Settings) {
	_ = n.inLoop(ctx, func() error {
		s = n.config.Settings.For(n.roleName(role))
		if role == postgres.RolePrimary {
			s.ClientsOut = starts && n.holdClients(true) || !starts && n.lineage.ClientsOut
		}
		return nil
	})
	return s
}
