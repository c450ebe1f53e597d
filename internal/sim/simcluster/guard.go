package simcluster

import (
	"strconv"
	"time"

	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/internal/fencerules"
)

// guard is one instance of the guard process: the postmaster's parent, which holds the nonce, epoch and deadline and
// outlives the agent. It applies the same rules as the real guard to the model's processes. It can crash and freeze
// like any process. Only the kernel acts then: its timer kills a guard that is frozen past the deadline, and the parent
// death signal tells the postmaster to exit.
type guard struct {
	process
	nonce             string
	rules             *fencerules.Machine
	server            int           // the generation of the postmaster that it supervises
	due               time.Duration // time of the next step on the node's clock, or 0
	kernel            time.Duration // expiry of the kernel timer on the node's clock, or 0
	awaitedGeneration int           // the generation of the postmaster whose shutdown is awaited
	killing           int           // the generation of the postmaster for which SIGKILL is pending
	responses         []func()      // pending responses
	agent             *agent        // the connected agent
}

// killDelay is how long a process still exists after SIGKILL.
const killDelay = 10 * time.Millisecond

// MaxFenceLag is the longest signal delay with which fencing still completes within lease.FenceBound.
const MaxFenceLag = 100 * time.Millisecond

func (n *Node) newGuard() *guard {
	n.guards++
	nonce := n.host + "-" + strconv.Itoa(n.guards)
	if n.w.broken(BugNameOnly) {
		nonce = n.name
	}
	n.nonces = append(n.nonces, nonce) // persisted, like the real guard's directory
	return &guard{process: process{n: n}, nonce: nonce, rules: fencerules.New(1)}
}

// openGuard starts a new guard. It first kills what an earlier guard left behind, because nothing else tracks it: a
// postmaster that did not handle the death signal, and orphaned backends. A manually started server is left alone. If
// no server is running, it then writes standby.signal.
func (n *Node) openGuard() {
	n.guard = n.newGuard()
	if n.w.broken(BugLeftovers) {
		return
	}
	if n.pg.state != pgStopped && n.pg.parent != nil {
		n.pgKill("killed as a leftover of the previous guard")
	}
	n.endOrphans()
	if n.pg.state == pgStopped {
		n.disk.writeStandbySignal(n.w)
	}
}

// reopenGuard starts a guard if none is running.
func (n *Node) reopenGuard() {
	if n.guard == nil || n.guard.dead {
		n.openGuard()
	}
}

// Accessors for the guard's state.

func (g *guard) epoch() uint64           { return g.rules.State().Epoch }
func (g *guard) open() bool              { return g.rules.State().Open }
func (g *guard) deadline() time.Duration { return g.rules.State().Deadline }

// paused reports whether the guard has no deadline because the cluster is paused.
func (g *guard) paused() bool { return g.open() && g.rules.HasNoDeadline(g.n.clock()) }

// iterate performs the effects of an input to the rules and then reports the remaining server processes to them, as the
// real guard's loop does after every event.
func (g *guard) iterate(effects []fencerules.Effect) {
	g.do(effects)
	left := 0
	if g.n.pg.state == pgStopped && !g.n.w.broken(BugOrphans) {
		left = g.n.orphansOf(g)
	}
	g.do(g.rules.Left(g.n.clock(), left))
	g.arm()
	responses := g.responses
	g.responses = nil
	for _, respond := range responses { // last, because a recipient may send its next request at once
		respond()
	}
}

// iterateErr is like iterate for an input that the rules may have rejected.
func (g *guard) iterateErr(effects []fencerules.Effect, err error) error {
	g.iterate(effects)
	return err
}

// do performs the effects. The model has no packet filter, and its servers have too few sessions to need freezing.
func (g *guard) do(effects []fencerules.Effect) {
	n := g.n
	for _, e := range effects {
		switch e := e.(type) {
		case fencerules.Signal:
			if n.w.broken(BugEarlyRelease) && g.agent == nil && g.open() {
				g.release(fencerules.Release{Epoch: g.epoch(), Proof: fencerules.ProofShutdown})
			}
			if e.Mode == fencerules.ModeFast {
				n.pgFast(g.server)
			} else {
				n.pgQuit(g.server, "immediate shutdown")
			}
		case fencerules.Kill:
			g.kill(e)
		case fencerules.SetKernelTimer:
			g.setKernelTimer(e.At)
		case fencerules.WriteStandbySignal:
			n.pg.writingSignal = !n.w.broken(BugNoSignal)
			g.writeStandbySignal()
		case fencerules.WatchControlFile:
			g.awaitedGeneration = g.server
		case fencerules.ServerGone:
			n.disk.writeStandbySignal(n.w)
			g.rules.Marked(g.server, true)
		case fencerules.Closed:
			n.w.logf(n, "guard: epoch %d is closed, proof %s", g.epoch(), e.Proof)
		case fencerules.Respond:
			g.responses = append(g.responses, func() { e.To.(func(fence.Proof))(e.Proof) })
		case fencerules.Release:
			g.release(e)
		case fencerules.Push:
			n.notifyAgent(e.Event)
		}
	}
}

// writeStandbySignal writes standby.signal once the server is up as primary. Before that, the server would read it.
func (g *guard) writeStandbySignal() {
	n, gen := g.n, g.n.pg.generation
	if !n.pg.writingSignal || !n.pg.primary {
		return
	}
	g.post(n.w.span(0, 20*time.Millisecond, 300*time.Millisecond), func() {
		if n.pg.generation == gen {
			n.disk.writeStandbySignal(n.w)
			n.pg.writingSignal = false
			g.rules.Marked(gen, true)
		}
	})
}

// kill sends SIGKILL to all server processes. It may take effect late, and repeating it does not speed it up.
func (g *guard) kill(e fencerules.Kill) {
	n := g.n
	if !e.First {
		g.do(g.rules.Killed())
	}
	server := g.server
	if g.killing == server {
		return
	}
	g.killing = server
	if left := n.orphansOf(g); n.pg.state == pgStopped && left > 0 {
		n.w.logf(n, "guard: the postmaster has exited; killing its %d remaining processes", left)
	}
	n.w.after(killDelay+n.w.lag(), func() {
		switch {
		case n.pg.generation == server:
			n.pgKill("killed by the guard")
		case g.server == server:
			n.endOrphans()
			g.run(func() { g.iterate(nil) })
		}
	})
}

// setKernelTimer sets the kernel timer that kills a frozen guard.
func (g *guard) setKernelTimer(at time.Duration) {
	n := g.n
	if g.kernel = at; at == 0 || n.w.broken(BugNoGuard) || n.w.broken(BugNoKernelTimer) {
		return
	}
	n.w.schedule(event{at: n.toSimTime(at), live: func() bool { return !g.dead && g.kernel == at }, do: func() {
		if n.clock() >= at {
			g.die("killed by the kernel timer")
		}
	}})
}

// arm schedules the next step.
func (g *guard) arm() {
	n := g.n
	g.do(g.rules.Arm(n.clock()))
	at, ok := g.rules.Next(n.clock())
	if !ok || n.w.broken(BugNoGuard) && !g.rules.ShuttingDown() {
		at = 0
	}
	if at == g.due {
		return
	}
	if g.due = at; at != 0 {
		g.timer(n.toSimTime(at), func() bool { return g.due == at }, func() {
			g.due = 0
			g.step()
		})
	}
}

// rearm reschedules the timers after the clock's rate has changed.
func (g *guard) rearm() {
	g.due = 0
	g.setKernelTimer(g.kernel)
	g.arm()
}

func (g *guard) step() {
	before := g.rules.ShuttingDown()
	effects := g.rules.Step(g.n.clock(), 0)
	if !before && g.rules.ShuttingDown() {
		g.n.w.logf(g.n, "guard: fencing because the lease is about to expire")
	}
	g.iterate(effects)
}

// started is called when a postmaster has been started.
func (g *guard) started(gen int, s start) {
	g.server = gen
	g.iterate(g.rules.Started(gen, s.primary, s.epoch))
}

// die terminates the guard. The kernel sends SIGQUIT to the postmaster, and the agent sees its connection close.
func (g *guard) die(why string) {
	n := g.n
	g.dead = true
	n.w.logf(n, "guard: %s", why)
	if n.pg.parent == g && !n.w.broken(BugNoDeathSignal) {
		n.pgQuit(n.pg.generation, "stopped by the parent death signal")
	}
	n.notifyAgent(fence.Event{Kind: fence.EventGuardLost})
}

// lag returns a random delay for the delivery of a signal.
func (w *World) lag() time.Duration {
	if w.opt.FenceLag <= 0 || w.opt.Rand == nil {
		return 0
	}
	return time.Duration(w.opt.Rand.Int64N(int64(w.opt.FenceLag)))
}
