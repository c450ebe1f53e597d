package fencing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/agent/journal"
	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/internal/core/guardapi"
	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/format/actionkind"
	"github.com/pgregent/pgregent/internal/problemcode"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/guardconn"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/problem"
)

// Guard is the connection to the guard and its last known state. The loop may replace a dead guard while tasks still
// use it. generation counts the connections.
type Guard struct {
	component.Env
	writeTracker  *journal.WriteTracker
	machine       Machine
	fenceRequired bool // no primary may run unless the guard can enforce its deadline

	guardconn.Client
	generation int
	guardapi.State
	Err error

	isLapsed bool // ReadLease.Lapsed, including the events since State was read
	lapsedAt time.Duration
	// OnReadLease is called when the read lease lapses or is valid again, also during an HA cycle. Set it before Connect.
	OnReadLease func(lapsed bool)
}

// New returns a Guard that is not connected until Connect is called.
func New(env component.Env, writeTracker *journal.WriteTracker, machine Machine, required bool) *Guard {
	return &Guard{
		Env:           env,
		writeTracker:  writeTracker,
		machine:       machine,
		fenceRequired: required,
		OnReadLease:   func(bool) {},
	}
}

// Connect connects to the guard for the first time.
func (g *Guard) Connect(ctx, runCtx context.Context, onEvent func(guardapi.Event)) error {
	client, err := g.machine.OpenGuard(ctx)
	if err == nil {
		g.attach(runCtx, client, onEvent)
		g.State, err = g.Client.State(ctx)
	}
	if err != nil {
		return fmt.Errorf("ha: open guard: %w", err)
	}
	g.logFenceMechanisms(g.State)
	return nil
}

// TriggerOrphanCleanup connects to a guard briefly, which makes it kill the PostgreSQL processes that a dead guard has
// left, before the agent waits for the DCS. It reports whether a server is running or an epoch is open. If client is
// not nil, it uses that client instead and leaves it connected.
func (g *Guard) TriggerOrphanCleanup(ctx context.Context, client guardconn.Client) (busy bool) {
	call, cancel := g.Host.WithTimeout(ctx, CallTimeout)
	defer cancel()
	if client == nil {
		var err error
		if client, err = g.machine.OpenGuard(call); err != nil {
			return false // Connect reports the error.
		}
		defer func() { _ = client.Close() }()
	}
	s, err := client.State(call)
	return err == nil && (s.Open || s.Postmaster.Running)
}

// attach makes client the node's guard and listens to its events until runCtx is done. Events from earlier guards are
// dropped.
func (g *Guard) attach(runCtx context.Context, client guardconn.Client, onEvent func(guardapi.Event)) {
	g.Client = client
	g.generation++
	nth := g.generation
	g.machine.Listen(runCtx, client, func(e guardapi.Event) {
		g.Host.Do(func() {
			if g.generation != nth {
				return
			}
			if e.Kind == guardapi.EventExit {
				hasStatus := !g.Postmaster.Adopted // Only the parent learns the exit status.
				g.writeTracker.RecordExit(hasStatus && e.Code == 0 && e.Signal == 0 && !e.Fenced)
			}
			if e.Kind == guardapi.EventReadLease {
				g.recordReadLease(e.Lapsed)
			}
			if e.Kind == guardapi.EventGuardLost {
				g.killUnguardedProcesses() // Kill the processes now, because the loop may be blocked on the DCS.
			}
			g.Inbox.Post(func() {
				if g.generation == nth {
					onEvent(e)
				}
			})
		})
	})
}

func (g *Guard) recordReadLease(lapsed bool) {
	if lapsed == g.isLapsed {
		return
	}
	if lapsed {
		g.lapsedAt = g.Host.Now()
		g.Counters["session_suspensions_total"]++
		g.Log.Warn("suspended client sessions because the standbys may have replaced this leader")
	} else if g.Postmaster.Running && g.Postmaster.Primary { // Otherwise a new epoch has begun.
		g.Log.Info("resumed client sessions", "duration", g.SuspendedFor().Round(time.Millisecond))
	}
	g.isLapsed = lapsed
	g.OnReadLease(lapsed)
}

// SuspendedFor returns how long ago the read lease has lapsed, or 0 if it is valid.
func (g *Guard) SuspendedFor() time.Duration {
	if !g.isLapsed {
		return 0
	}
	return g.Host.Now() - g.lapsedAt
}

// killUnguardedProcesses kills the processes that a dead guard has left. The kernel signals the postmaster, but that
// affects neither a stopped process nor orphaned backends. A manually started server is left alone.
func (g *Guard) killUnguardedProcesses() {
	if !g.machine.GuardAlive(g.PID) && !g.Postmaster.Adopted {
		g.killAll()
	}
}

// killAll kills all processes of the data directory, bypassing the guard.
func (g *Guard) killAll() {
	if err := g.machine.KillAll(); err != nil {
		g.Log.Error("failed to kill PostgreSQL processes", "error", err)
	}
}

// RequestExit asks an idle guard to exit. If that fails, the guard exits by itself after a while.
func (g *Guard) RequestExit(ctx context.Context) {
	if err := sched.RunWithTimeout(ctx, g.Host, time.Second, g.Shutdown); err != nil {
		g.Log.Debug("failed to stop idle guard; it will exit by itself", "error", err)
	}
}

// Disconnect closes the connection, and shuts the guard down if it is idle.
func (g *Guard) Disconnect(ctx context.Context) {
	if g.Client == nil {
		return
	}
	if !g.Open && !g.Postmaster.Running {
		g.RequestExit(ctx)
	}
	_ = g.Close()
}

// ProcessView returns the policy's view of the processes in the data directory.
func (g *Guard) ProcessView() policy.ProcessState {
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

// RefreshState fetches the guard's state over the local socket. It replaces a dead guard, whose PostgreSQL has died
// with it, and reports whether the guard is a new one.
func (g *Guard) RefreshState(ctx context.Context, onEvent func(guardapi.Event)) (other bool) {
	call, cancel := g.Host.WithTimeout(ctx, CallTimeout)
	defer cancel()
	if g.Err != nil {
		if next, err := g.machine.OpenGuard(call); err == nil {
			_ = g.Close()
			g.attach(ctx, next, onEvent)
		}
	}
	st, err := g.Client.State(call)
	if g.Err = err; err != nil {
		return false
	}
	other = st.Nonce != g.Nonce
	if other || !slices.Equal(st.Mechanisms, g.Mechanisms) || st.Problem != g.Problem {
		g.logFenceMechanisms(st)
	}
	g.State = st
	g.recordReadLease(st.ReadLease.Lapsed)
	return other
}

// AllowsPrimary reports whether the guard with the given nonce responds, has epoch open, and is more than headStart away from its
// deadline. Unlike RefreshState, it changes nothing, so a task may call it.
func (g *Guard) AllowsPrimary(ctx context.Context, nonce string, epoch uint64, headStart time.Duration) bool {
	call, cancel := g.Host.WithTimeout(ctx, CallTimeout)
	defer cancel()
	st, err := g.Client.State(call)
	return err == nil && st.Nonce == nonce && st.Open && st.Epoch == epoch && st.Deadline-g.Host.Now() > headStart
}

// MarkConnectionLost sets Err, and logs whether the guard process is still alive and enforcing the deadline.
func (g *Guard) MarkConnectionLost() {
	g.Err = errors.New("lost connection to the guard")
	if g.machine.GuardAlive(g.PID) {
		g.Log.Warn("lost connection to guard; it still enforces the lease deadline")
		return
	}
	g.Log.Error("guard process died, which also terminates PostgreSQL")
}

// AdoptForeignPostmaster looks for a postmaster in the data directory that the guard did not start, and has the guard
// adopt it. It reports whether it did.
func (g *Guard) AdoptForeignPostmaster(ctx context.Context, seen postgres.Status) bool {
	if g.Err != nil || g.Postmaster.Running || g.Orphans > 0 || seen.Control.PostmasterPIDNow == 0 && !seen.Responding {
		return false
	}
	pid, ok := g.machine.FindPostmaster()
	if !ok {
		return false
	}
	if err := sched.RunWithTimeout(ctx, g.Host, CallTimeout, func(ctx context.Context) error {
		return g.Adopt(ctx, pid)
	}); err != nil {
		// ErrRunning means that the guard has a server of its own, which it started after its state was read.
		if !errors.Is(err, guardapi.ErrRunning) {
			g.Log.Warn("failed to adopt postmaster started outside pgregent", "pid", pid, "error", err)
		}
		return false
	}
	g.Log.Warn("adopted postmaster started outside pgregent; fencing is weaker until it is restarted", "pid", pid)
	return true
}

// CallTimeout limits the loop's calls to the guard, which is a local process.
const CallTimeout = 500 * time.Millisecond

// SetDeadline sets the deadline of the open epoch, with a timeout.
func (g *Guard) SetDeadline(ctx context.Context, t guardapi.Term) error {
	return sched.RunWithTimeout(ctx, g.Host, CallTimeout, func(ctx context.Context) error { return g.Extend(ctx, t) })
}

// UnresponsiveRemedy is the remedy for a guard that does not respond.
func (g *Guard) UnresponsiveRemedy() problem.Action {
	return problem.Action{Kind: actionkind.RunOnMember, Object: fmt.Sprint("kill -CONT ", g.PID),
		After: "; if that does not help, read guard.log in the state directory and kill the guard, which restarts PostgreSQL"}
}

// DegradedRemedy is the remedy for problemcode.FenceDegraded.
const DegradedRemedy = "provide the prerequisite that the cause names, and stop and start the whole member"

// logFenceMechanisms logs the active fencing mechanisms and their guarantee.
func (g *Guard) logFenceMechanisms(st guardapi.State) {
	g.Log.Info("fencing is active", component.OmitEmptyAttrs("mechanisms", strings.Join(mechanismNames(st), ","),
		"guarantee", st.Guarantee, "inactive", st.Problem, "guard_pid", st.PID)...)
	if !st.Bounded {
		g.Log.Warn("fencing cannot guarantee that a primary stops by its lease deadline", component.OmitEmptyAttrs(
			"condition", string(problemcode.FenceDegraded), "cause", cmp.Or(st.Problem, st.Guarantee), "remedy", DegradedRemedy)...)
	}
}

func mechanismNames(st guardapi.State) []string {
	names := make([]string, len(st.Mechanisms))
	for i, r := range st.Mechanisms {
		names[i] = string(r)
	}
	return names
}

// FenceStatus describes the active fencing mechanisms for the node's status.
func (g *Guard) FenceStatus() api.Fence {
	return api.Fence{Mechanisms: mechanismNames(g.State), Bounded: g.Bounded && g.Err == nil, Guarantee: g.Guarantee,
		Problem: g.Problem, Required: g.fenceRequired}
}

// UnfencedReason returns why no primary may run here for lack of fencing, or "".
func (g *Guard) UnfencedReason() string {
	if !g.fenceRequired || g.Err != nil || g.Bounded {
		return ""
	}
	return "fence.mode is required, but the guard cannot guarantee that a primary stops by its lease deadline: " +
		cmp.Or(g.Problem, g.Guarantee)
}
