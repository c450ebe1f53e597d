package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/ha/api"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/postgres"
)

// guard is the connection to the guard and its last known state. The loop may replace a dead guard while tasks still
// use it. generation counts the connections.
type guard struct {
	*common
	Guard
	generation int
	fence.State
	Err error
}

// open connects to the guard for the first time.
func (g *guard) open(ctx, runCtx context.Context, noticed func(fence.Event)) error {
	to, err := g.deps.Machine.OpenGuard(ctx)
	if err == nil {
		g.attach(runCtx, to, noticed)
		g.State, err = g.Guard.State(ctx)
	}
	if err != nil {
		return fmt.Errorf("ha: open guard: %w", err)
	}
	g.logFence(g.State)
	return nil
}

// probe connects to a guard briefly, which makes it terminate what its predecessor left, before the agent waits for the
// DCS. It reports whether a server is running or an epoch is open.
func (g *guard) probe(ctx context.Context) (busy bool) {
	call, cancel := g.host.Within(ctx, guardTimeout)
	defer cancel()
	to := g.cfg.Guard
	if to != nil {
		to = guardAdapter{to, g.host}
	} else if opened, err := g.deps.Machine.OpenGuard(call); err == nil {
		to = opened
		defer func() { _ = to.Close() }()
	} else {
		return false // Run reports the error.
	}
	s, err := to.State(call)
	return err == nil && (s.Open || s.Postmaster.Running)
}

// attach makes to the node's guard and listens to its events until runCtx is done. Events from earlier guards are
// dropped.
func (g *guard) attach(runCtx context.Context, to Guard, noticed func(fence.Event)) {
	g.Guard = to
	g.generation++
	nth := g.generation
	g.deps.Machine.Listen(runCtx, to, func(e fence.Event) {
		g.host.Do(func() {
			if g.generation != nth {
				return
			}
			if e.Kind == fence.EventExit || e.Kind == fence.EventGuardLost {
				g.writeTracker.stopped(g.host.Now())
			}
			if e.Kind == fence.EventGuardLost {
				g.killUnguarded() // Do not wait for the loop, which may be blocked on the DCS.
			}
			g.post(func() {
				if g.generation == nth {
					noticed(e)
				}
			})
		})
	})
}

// killUnguarded kills the processes that a dead guard has left. The kernel signals the postmaster, but that affects
// neither a stopped process nor orphaned backends. A manually started server is left alone.
func (g *guard) killUnguarded() {
	if !g.deps.Machine.GuardAlive(g.PID) && !g.Postmaster.Adopted {
		g.killAll()
	}
}

// killAll kills all processes of the data directory, bypassing the guard.
func (g *guard) killAll() {
	if err := g.deps.Machine.KillAll(); err != nil {
		g.log.Error("failed to kill PostgreSQL processes", "error", err)
	}
}

// shutdown asks an idle guard to exit. If that fails, the guard exits by itself after a while.
func (g *guard) shutdown(ctx context.Context) {
	if err := g.withTimeout(ctx, time.Second, g.Shutdown); err != nil {
		g.log.Debug("failed to stop idle guard; it will exit by itself", "error", err)
	}
}

// disconnect closes the connection, and shuts the guard down if it is idle.
func (g *guard) disconnect(ctx context.Context) {
	if g.Guard == nil {
		return
	}
	if !g.Open && !g.Postmaster.Running {
		g.shutdown(ctx)
	}
	_ = g.Close()
}

func (g *guard) process() policy.Process {
	switch {
	case g.Err != nil:
		return policy.ProcessUnknown
	case g.Postmaster.Running && g.Postmaster.Adopted && !g.Postmaster.Primary:
		return policy.ProcessForeign
	case g.Postmaster.Running:
		return policy.ProcessRunning
	case g.Orphans > 0:
		return policy.ProcessOrphans
	default:
		return policy.ProcessNone
	}
}

// refresh fetches the guard's state over the local socket. It replaces a dead guard, whose PostgreSQL has died with it,
// and reports whether the guard is a new one.
func (g *guard) refresh(ctx context.Context, noticed func(fence.Event)) (other bool) {
	call, cancel := g.host.Within(ctx, guardTimeout)
	defer cancel()
	if g.Err != nil {
		if next, err := g.deps.Machine.OpenGuard(call); err == nil {
			_ = g.Close()
			g.attach(ctx, next, noticed)
		}
	}
	st, err := g.Guard.State(call)
	if g.Err = err; err != nil {
		return false
	}
	other = st.Nonce != g.Nonce
	if other || !slices.Equal(st.Mechanisms, g.Mechanisms) || st.Problem != g.Problem {
		g.logFence(st)
	}
	g.State = st
	return other
}

// lost records that the connection is lost.
func (g *guard) lost() {
	g.Err = errors.New("lost connection to the guard")
	if g.deps.Machine.GuardAlive(g.PID) {
		g.log.Warn("lost connection to guard; it still enforces the lease deadline")
		return
	}
	g.log.Error("guard process died, which also terminates PostgreSQL")
}

// adoptForeign looks for a postmaster in the data directory that the guard did not start, and has the guard adopt it.
// It reports whether it did.
func (g *guard) adoptForeign(ctx context.Context, seen postgres.Status) bool {
	if g.Err != nil || g.Postmaster.Running || g.Orphans > 0 || seen.Control.PostmasterPIDNow == 0 && !seen.Responding {
		return false
	}
	pid, ok := g.deps.Machine.FindPostmaster()
	if !ok {
		return false
	}
	if err := g.withTimeout(ctx, guardTimeout, func(ctx context.Context) error { return g.Adopt(ctx, pid) }); err != nil {
		g.log.Warn("failed to adopt postmaster started outside pgregent", "pid", pid, "error", err)
		return false
	}
	g.log.Warn("adopted postmaster started outside pgregent; fencing is weaker until it is restarted", "pid", pid)
	return true
}

// guardTimeout limits the loop's calls to the guard, which is a local process.
const guardTimeout = 500 * time.Millisecond

func (g *guard) guardExtend(ctx context.Context, t fence.Term) error {
	return g.withTimeout(ctx, guardTimeout, func(ctx context.Context) error { return g.Extend(ctx, t) })
}

// logFence logs the active fencing mechanisms and their guarantee.
func (g *guard) logFence(st fence.State) {
	g.log.Info("fencing is active", withoutEmpty("mechanisms", strings.Join(mechanismNames(st), ","),
		"guarantee", st.Guarantee, "inactive", st.Problem, "guard_pid", st.PID)...)
	if !st.Bounded {
		g.log.Warn("fencing cannot guarantee that a primary stops by its lease deadline",
			"cause", cmp.Or(st.Problem, st.Guarantee))
	}
}

func mechanismNames(st fence.State) []string {
	names := make([]string, len(st.Mechanisms))
	for i, r := range st.Mechanisms {
		names[i] = string(r)
	}
	return names
}

func (g *guard) fenceReport() api.Fence {
	return api.Fence{Mechanisms: mechanismNames(g.State), Bounded: g.Bounded && g.Err == nil, Guarantee: g.Guarantee,
		Problem: g.Problem, Required: g.cfg.FenceRequired}
}
