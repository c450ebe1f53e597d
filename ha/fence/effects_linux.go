package fence

import (
	"errors"
	"os"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/internal/fencerules"
)

// apply performs the effects in order.
func (g *guard) apply(effects []fencerules.Effect) {
	for _, e := range effects {
		switch e := e.(type) {
		case fencerules.Signal:
			sig, _ := signalOf(e.Mode)
			g.signal(sig)
		case fencerules.Kill:
			g.kill(e.First)
		case fencerules.Freeze:
			g.frozen = g.freeze()
		case fencerules.StopFreezing:
			g.frozen.end()
			g.frozen = nil
		case fencerules.SetKernelTimer:
			if !unguarded {
				g.kernel.set(e.At)
			}
		case fencerules.Admit:
			if g.admission != nil {
				g.setProblem(&g.problems.admission, g.admission.admit(e.Until-g.clock.Now()))
			}
		case fencerules.AdmitAll:
			g.setProblem(&g.problems.admission, g.admission.open())
		case fencerules.WriteStandbySignal:
			g.beginMark()
		case fencerules.WatchControlFile:
			g.beginProof()
		case fencerules.ServerGone:
			g.onServerGone()
		case fencerules.Closed:
			g.watchdog.disarm()
			g.addresses.closed = g.clock.Now()
		case fencerules.Respond:
			w := e.To.(waiter)
			w.to.send(reply{ID: w.id, Proof: e.Proof})
		case fencerules.Release:
			g.release(e)
		case fencerules.Push:
			g.push(e.Event)
		}
	}
}

// applyOrFail applies the effects of a call to the rules and passes its error through.
func (g *guard) applyOrFail(effects []fencerules.Effect, err error) error {
	g.apply(effects)
	return err
}

// arm sets the guard's timer and the kernel timer for the next step.
func (g *guard) arm() {
	if g.timer != nil {
		g.timer.Stop()
		g.timer = nil
	}
	now := g.clock.Now()
	at, ok := g.rules.Next(now)
	ok = ok && (!unguarded || g.rules.ShuttingDown())
	if until := g.addresses.agentUntil; until > 0 && (!ok || until < at) {
		at, ok = until, true
	}
	if ok {
		g.timer = g.clock.Timer(max(at-now, 0))
	}
	g.apply(g.rules.Arm(now))
}

// step performs the step that is due.
func (g *guard) step() {
	now := g.clock.Now()
	g.apply(g.rules.Step(now, g.observeSessions(now)))
}

// observeSessions tells the rules whether freezing is complete, and returns the number of the postmaster's children if
// the step that is due needs it.
func (g *guard) observeSessions(now time.Duration) int {
	if g.frozen.complete() {
		g.rules.Frozen()
	}
	if !g.rules.NeedsChildCount(now) {
		return 0
	}
	return len(children(g.rules.State().Postmaster.PID))
}

func (g *guard) signal(sig syscall.Signal) {
	switch p := g.rules.State().Postmaster; {
	case !p.Running:
	case g.foreign != nil:
		g.foreign.signal(sig)
	default:
		_ = syscall.Kill(p.PID, sig)
	}
}

// kill sends one round of SIGKILL.
func (g *guard) kill(first bool) {
	stopped := g.frozen.end()
	g.frozen = nil
	if first {
		g.signaled = map[int]bool{}
	}
	before := g.serverProcesses()
	g.apply(g.rules.Killing(len(before)))
	g.signal(syscall.SIGKILL)
	if unguarded {
		return
	}
	g.cgroup.kill()
	newlySignaled := 0
	for _, pid := range append(before, g.serverProcesses()...) {
		if stopped[pid] {
			continue
		}
		if !g.signaled[pid] {
			g.signaled[pid] = true
			newlySignaled++
		}
		_ = syscall.Kill(pid, syscall.SIGKILL)
	}
	if newlySignaled == 0 || len(stopped) > 0 {
		g.apply(g.rules.Killed())
	}
	for pid := range stopped {
		_ = syscall.Kill(pid, syscall.SIGKILL)
	}
}

// serverProcesses returns the postmaster's children and the guard's, which include the postmaster and reparented
// orphans. It uses the kernel's lists of children where possible: scanning all processes takes a hundred times as long,
// which means seconds while hundreds of exiting backends compete for the CPU.
func (g *guard) serverProcesses() []int {
	self := os.Getpid()
	switch p := g.rules.State().Postmaster; {
	case g.foreign != nil:
		return append(g.descendantsExceptReleaser(self, g.foreign.pid), leftovers(g.dir, g.foreign.program)...)
	case !listsChildren():
		return g.descendantsExceptReleaser(self)
	case p.Running:
		// The order matters: when the postmaster exits, its children are reparented to the guard.
		return append(children(p.PID), children(self)...)
	}
	return children(self)
}

// reap collects the exited postmaster and orphans, and tells the rules how many processes remain.
func (g *guard) reap() {
	none := g.wait()
	running, occupied, orphans := g.rules.State().Postmaster.Running, g.rules.Occupied(), 0
	if !running && g.foreign != nil {
		none = len(leftovers(g.dir, g.foreign.program)) == 0
	}
	if !running && !unguarded && (!none || occupied && g.cgroup.populated()) {
		orphans = max(len(g.serverProcesses()), 1)
	}
	g.apply(g.rules.Left(g.clock.Now(), orphans))
	if occupied && !g.rules.Occupied() {
		g.updateGuarantee()
	}
}

// wait reaps the exited children of this thread, and reports whether no children remain.
func (g *guard) wait() (none bool) {
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, syscall.WNOHANG|syscall.WNOTHREAD, nil)
		switch p := g.rules.State().Postmaster; {
		case errors.Is(err, syscall.EINTR):
		case err != nil:
			return true // ECHILD
		case pid <= 0:
			return false
		case pid == p.PID && p.Running && g.foreign == nil:
			g.exited(pid, status)
		}
	}
}

func (g *guard) exited(pid int, status syscall.WaitStatus) {
	e := Exit{PID: pid, Code: status.ExitStatus()}
	if status.Signaled() {
		e.Signal = int(status.Signal())
	}
	g.apply(g.rules.Exited(e))
}

// onServerGone releases the resources of a server whose processes have all exited.
func (g *guard) onServerGone() {
	g.closeForeign()
	g.idleSince = g.clock.Now()
	if g.cancelServerCtx != nil {
		g.cancelServerCtx()
	}
}

// setProblem records why a fencing mechanism does not work, or clears the problem if err is nil.
func (g *guard) setProblem(problems *string, err error) {
	if *problems != errorText(err) {
		*problems = errorText(err)
		g.updateGuarantee()
	}
}
