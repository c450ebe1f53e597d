package simcluster

import (
	"strconv"
	"time"

	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/internal/fencerules"
)

// guard is one life of the guard process: the parent of the postmaster, which holds nonce, epoch and deadline and
// outlives the agent. It goes by the rules that the guard of package fence goes by, and carries them out on the model's
// processes. It can die and stand still like every process; then only the kernel works: its timer ends a guard that
// stands still past the deadline, and its death signal asks the postmaster to end.
type guard struct {
	process
	nonce   string
	rules   *fencerules.Machine
	server  int           // the life of the postmaster that it is in charge of
	due     time.Duration // when the next step is, on the node's clock; 0: there is none
	kernel  time.Duration // when the kernel ends this process, on the node's clock; 0: not set
	proving int           // the life of the postmaster whose shutdown is waited for
	killing int           // the life of the postmaster that SIGKILL is on its way to
	answers []func()      // to be given
	agent   *agent        // that is connected
}

// dying is how long a process is still there after SIGKILL.
const dying = 10 * time.Millisecond

// MaxFenceLag is how late a signal may take effect so that the whole fence stays within lease.FenceBound.
const MaxFenceLag = 100 * time.Millisecond

func (n *Node) newGuard() *guard {
	n.guards++
	nonce := n.host + "-" + strconv.Itoa(n.guards)
	if n.w.broken(MistakeNameOnly) {
		nonce = n.name
	}
	n.nonces = append(n.nonces, nonce) // on the disk, as the guard's folder
	return &guard{process: process{n: n}, nonce: nonce, rules: fencerules.New(1)}
}

// openGuard starts a guard where none is. What an earlier one left is killed before anything else, because nobody else
// counts it: a postmaster that did not take the death signal in, and orphans. A server that was started by hand is not
// its business. Then the directory is at rest, and is marked as such.
func (n *Node) openGuard() {
	n.guard = n.newGuard()
	if n.w.broken(MistakeLeftovers) {
		return
	}
	if n.pg.state != pgStopped && n.pg.parent != nil {
		n.pgKill("killed: an earlier guard left it")
	}
	n.endOrphans()
	if n.pg.state == pgStopped {
		n.disk.mark(n.w)
	}
}

// reopenGuard replaces a guard that is gone.
func (n *Node) reopenGuard() {
	if n.guard == nil || n.guard.dead {
		n.openGuard()
	}
}

// What the guard says of itself.

func (g *guard) epoch() uint64           { return g.rules.State().Epoch }
func (g *guard) open() bool              { return g.rules.State().Open }
func (g *guard) deadline() time.Duration { return g.rules.State().Deadline }

// endless reports whether it holds no deadline, because of a pause (hazard A20).
func (g *guard) endless() bool { return g.open() && g.rules.Endless(g.n.clock()) }

// turn carries out what came of something that the rules were told, and tells them what is left of the server, as the
// guard's loop does after everything.
func (g *guard) turn(effects []fencerules.Effect) {
	g.do(effects)
	left := 0
	if g.n.pg.state == pgStopped && !g.n.w.broken(MistakeOrphans) {
		left = g.n.orphansOf(g)
	}
	g.do(g.rules.Left(g.n.clock(), left))
	g.arm()
	answers := g.answers
	g.answers = nil
	for _, answer := range answers { // last: whoever gets one may ask for the next thing at once
		answer()
	}
}

// told is turn for what may have been refused.
func (g *guard) told(effects []fencerules.Effect, err error) error {
	g.turn(effects)
	return err
}

// do carries out what the rules want. The model's servers have few sessions, so none is ever frozen, and no packet
// filter.
func (g *guard) do(effects []fencerules.Effect) {
	n := g.n
	for _, e := range effects {
		switch e := e.(type) {
		case fencerules.Signal:
			if n.w.broken(MistakeGivesBack) && g.agent == nil && g.open() {
				g.release(fencerules.Release{Epoch: g.epoch(), Proof: fencerules.ProofShutdown})
			}
			if e.Mode == fencerules.ModeFast {
				n.pgFast(g.server)
			} else {
				n.pgQuit(g.server, "stopped at once")
			}
		case fencerules.Kill:
			g.kill(e)
		case fencerules.Kernel:
			g.setKernel(e.At)
		case fencerules.Mark:
			n.pg.marking = !n.w.broken(MistakeNoSignal)
			g.mark()
		case fencerules.Prove:
			g.proving = g.server
		case fencerules.Gone:
			n.disk.mark(n.w)
			g.rules.Marked(g.server, true)
		case fencerules.Closed:
			n.w.logf(n, "guard: epoch %d is closed, proof %s", g.epoch(), e.Proof)
		case fencerules.Answer:
			g.answers = append(g.answers, func() { e.To.(func(fence.Proof))(e.Proof) })
		case fencerules.Release:
			g.release(e)
		case fencerules.Push:
			n.tell(e.Event)
		}
	}
}

// mark writes standby.signal, once the server is up as primary: before that it would read it.
func (g *guard) mark() {
	n, life := g.n, g.n.pg.life
	if !n.pg.marking || !n.pg.primary {
		return
	}
	g.post(n.w.span(0, 20*time.Millisecond, 300*time.Millisecond), func() {
		if n.pg.life == life {
			n.disk.mark(n.w)
			n.pg.marking = false
			g.rules.Marked(life, true)
		}
	})
}

// kill is a round of SIGKILL to everything. It may be late, and comes no earlier for being sent again.
func (g *guard) kill(e fencerules.Kill) {
	n := g.n
	if !e.Anew {
		g.do(g.rules.Killed())
	}
	server := g.server
	if g.killing == server {
		return
	}
	g.killing = server
	if left := n.orphansOf(g); n.pg.state == pgStopped && left > 0 {
		n.w.logf(n, "guard: the postmaster is gone and %d of its processes are left: they are killed", left)
	}
	n.w.after(dying+n.w.lag(), func() {
		switch {
		case n.pg.life == server:
			n.pgKill("killed by the guard")
		case g.server == server:
			n.endOrphans()
			g.run(func() { g.turn(nil) })
		}
	})
}

// setKernel sets the timer of the kernel that ends a guard which stands still.
func (g *guard) setKernel(at time.Duration) {
	n := g.n
	if g.kernel = at; at == 0 || n.w.broken(MistakeNoGuard) || n.w.broken(MistakeNoKernelTimer) {
		return
	}
	n.w.schedule(event{at: n.realAt(at), live: func() bool { return !g.dead && g.kernel == at }, do: func() {
		if n.clock() >= at {
			g.die("killed by the kernel's timer")
		}
	}})
}

// arm waits for the next step.
func (g *guard) arm() {
	n := g.n
	g.do(g.rules.Arm(n.clock()))
	at, ok := g.rules.Next(n.clock())
	if !ok || n.w.broken(MistakeNoGuard) && !g.rules.Ending() {
		at = 0
	}
	if at == g.due {
		return
	}
	if g.due = at; at != 0 {
		g.timer(n.realAt(at), func() bool { return g.due == at }, func() {
			g.due = 0
			g.step()
		})
	}
}

// rearm is for a clock that has begun to run at another rate.
func (g *guard) rearm() {
	g.due = 0
	g.setKernel(g.kernel)
	g.arm()
}

func (g *guard) step() {
	before := g.rules.Ending()
	effects := g.rules.Step(g.n.clock(), 0)
	if !before && g.rules.Ending() {
		g.n.w.logf(g.n, "guard: fence (the lease runs out)")
	}
	g.turn(effects)
}

// started is told that a postmaster was started.
func (g *guard) started(life int, s start) {
	g.server = life
	g.turn(g.rules.Started(life, s.primary, s.epoch))
}

// die ends the process. The kernel sends the postmaster SIGQUIT, and the agent sees its connection end.
func (g *guard) die(why string) {
	n := g.n
	g.dead = true
	n.w.logf(n, "guard: %s", why)
	if n.pg.parent == g && !n.w.broken(MistakeNoDeathSignal) {
		n.pgQuit(n.pg.life, "ended with its guard")
	}
	n.tell(fence.Event{Kind: fence.EventGuardLost})
}

// lag is how late a signal takes effect.
func (w *World) lag() time.Duration {
	if w.opt.FenceLag <= 0 || w.opt.Rand == nil {
		return 0
	}
	return time.Duration(w.opt.Rand.Int64N(int64(w.opt.FenceLag)))
}
