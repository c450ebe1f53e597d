package fence

import (
	"sync/atomic"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/internal/sys/osproc"
)

// maxSessionSuspension is how long a fast shutdown keeps the sessions suspended for a postmaster that does not react.
const maxSessionSuspension = 250 * time.Millisecond

// fastShutdown is a request for the fast shutdown of a primary, which is being delivered in the background.
type fastShutdown struct {
	sessions  *sessionFreezer
	delivered atomic.Bool
}

// requestFastShutdown requests a fast shutdown, in which all sessions of a primary end at the same moment.
//
// Safety: the postmaster sends SIGTERM to one session after the other. That ends a commit's wait for its standby and
// makes its rows visible, so a session that has not been signaled yet could read rows that a failover loses (hazard
// B4). The sessions are therefore suspended first, and resume only when SIGTERM is pending in all of them and the
// postmaster has dealt with those that were still logging in. A session handles the signal before it reads another row.
// See test/upstream/fast-shutdown-reveals-waiting-commit.sh.
//
// If the guard dies or blocks meanwhile, the argument of freezeSessions applies. It does not hold for an adopted server,
// which is only signaled.
func (g *guard) requestFastShutdown() {
	p := g.rules.State().Postmaster
	switch {
	case !p.Running || !p.Primary || p.Adopted || unguarded:
		g.signalPostmaster(syscall.SIGINT)
	case g.fastShutdown == nil || g.fastShutdown.delivered.Load():
		g.fastShutdown = &fastShutdown{sessions: newSessionFreezer()}
		go g.fastShutdown.deliver(p.PID, g.suspension, g.commitHold)
	}
}

func (s *fastShutdown) deliver(postmaster int, suspended *suspension, hold *commitHold) {
	defer s.delivered.Store(true)
	s.sessions.freezeNewSessions(postmaster)
	s.sessions.signalUnlessCanceled(postmaster, syscall.SIGINT)
	// The signal wakes the postmaster, which does not sleep again until it has passed the request on.
	for began := time.Now(); isAwake(postmaster) && time.Since(began) < maxSessionSuspension; {
		time.Sleep(time.Millisecond)
	}
	for pid := range suspended.cancel() { // They include those that have logged in since the scan above.
		s.sessions.freezeProcess(pid)
	}
	s.sessions.signalFrozen(syscall.SIGTERM)
	hold.beginShutdown()
	s.sessions.signalFrozen(syscall.SIGCONT)
}

// cancelFastShutdown stops the delivery of a request. It leaves sessions suspended, so the caller must kill them unless they
// have exited.
func (g *guard) cancelFastShutdown() {
	if g.fastShutdown != nil {
		g.fastShutdown.sessions.cancel()
		g.fastShutdown = nil
	}
}

// isAwake reports whether a process is running, waiting for a CPU or waiting for the disk.
func isAwake(pid int) bool {
	state := osproc.ReadStat(pid).State
	return state == "R" || state == "D"
}
