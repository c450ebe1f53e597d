package fence

import (
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/internal/sys/osproc"
)

// suspension keeps the sessions of a primary stopped while its read lease has lapsed (rule R18). Walsenders and the agent's own
// sessions keep running. It ends with the next promise, or with the fence at the latest.
//
// The methods do nothing on a nil suspension.
type suspension struct {
	sessions *sessionFreezer
	isGated  atomic.Bool // no new session can pass gateLogins
	ended    chan struct{}
	end      func()
}

// suspensionScanInterval is the time between two scans for new sessions.
const suspensionScanInterval = time.Millisecond

// reconcileSuspension suspends or resumes the sessions according to the read lease.
func (g *guard) reconcileSuspension() {
	s := g.rules.State()
	if (s.ReadLease.Enforced || s.ReadLease.Lapsed) && s.Postmaster.Running && s.Postmaster.Primary && g.backendReader == nil {
		g.backendReader = sync.OnceValues(func() (*backendReader, error) { return newBackendReader(s.Postmaster.PID) })
		go g.backendReader() //nolint:errcheck // This only saves a suspension the time to read the executable.
	}
	// A fast shutdown terminates the sessions, and has to continue them for that.
	mustSuspend := s.ReadLease.Lapsed && s.Postmaster.Running && s.Postmaster.Primary && g.fastShutdown == nil
	switch isStopping := g.rules.IsFencing() || s.Postmaster.Stopping; {
	case mustSuspend && g.suspension == nil:
		g.commitHold.setPaused(true)
		g.suspension = suspendSessions(s.Postmaster.PID, g.dataDir, g.agentRole, g.backendReader)
	case !s.ReadLease.Lapsed && g.suspension != nil && !isStopping:
		g.suspension.resume()
		g.suspension = nil
		g.commitHold.setPaused(false)
	}
}

// suspendSessions works in the background, because reading process titles may block on swapped-out memory, and the login gate on
// the disk.
func suspendSessions(postmaster int, dataDir, agentRole string, reader func() (*backendReader, error)) *suspension {
	s := &suspension{sessions: newSessionFreezer(), ended: make(chan struct{})}
	s.end = sync.OnceFunc(func() { close(s.ended) })
	s.sessions.spare = func(pid int, title string) bool {
		if !strings.Contains(title, ": "+agentRole+" ") {
			return false
		}
		r, err := reader() // Without it, the agent waits like any client. It needs no SQL to end the suspension.
		return err == nil && r.isAgentSession(pid, agentRole)
	}
	go s.repeat(func() {
		if !s.isGated.Load() { // A scan can stop a login while it holds a lock that the agent's sessions need.
			s.sessions.freezeNewSessions(postmaster)
		}
	})
	go s.gateLogins(postmaster, dataDir)
	return s
}

func (s *suspension) repeat(step func()) {
	for step(); !osproc.ClosedWithin(s.ended, suspensionScanInterval); {
		step()
	}
}

// gateLogins keeps a new session from answering a query between two scans. Every backend opens the two files below, after it has set
// its title and before it authenticates the client. A file lease makes that wait until the guard has seen the title (see "Leases" in
// fcntl(2)). The gates work like an airlock: a client that slips through one along with a session of the agent waits at the other.
// Without both, as on a file system without leases, the scans go on.
func (s *suspension) gateLogins(postmaster int, dataDir string) {
	var gates []*loginGate
	for _, name := range []string{"pg_internal.init", "pg_filenode.map"} { // The inner gate has precedence.
		if fd, err := unix.Open(filepath.Join(dataDir, "global", name), unix.O_RDONLY|unix.O_CLOEXEC, 0); err == nil {
			defer func() { _ = unix.Close(fd) }()
			gates = append(gates, &loginGate{fd: uintptr(fd)})
		}
	}
	s.repeat(func() {
		if slices.ContainsFunc(gates, func(g *loginGate) bool { return !g.tryClose() }) {
			return
		}
		awaited := slices.IndexFunc(gates, (*loginGate).isAwaited)
		if awaited < 0 && s.isGated.Load() {
			return
		}
		s.sessions.freezeNewSessions(postmaster)
		s.isGated.Store(len(gates) == 2)
		// A session that has not acted on its SIGSTOP yet would stop with the file open, and the gate could not be closed again.
		if awaited >= 0 && s.sessions.haveAllStopped() {
			gates[awaited].open()
		}
	})
}

// loginGate is a file that no process can open while the gate is closed.
type loginGate struct {
	fd       uintptr
	isClosed bool
}

// tryClose fails while a process has the file open.
func (g *loginGate) tryClose() bool {
	if !g.isClosed {
		_, err := unix.FcntlInt(g.fd, unix.F_SETLEASE, unix.F_WRLCK)
		g.isClosed = err == nil
	}
	return g.isClosed
}

func (g *loginGate) isAwaited() bool {
	lease, _ := unix.FcntlInt(g.fd, unix.F_GETLEASE, 0)
	return lease != unix.F_WRLCK
}

func (g *loginGate) open() {
	_, _ = unix.FcntlInt(g.fd, unix.F_SETLEASE, unix.F_UNLCK)
	g.isClosed = false
}

// cancel ends the suspension and returns the sessions, which stay stopped.
func (s *suspension) cancel() (stopped map[int]bool) {
	if s == nil {
		return nil
	}
	defer s.end()
	return s.sessions.cancel()
}

func (s *suspension) resume() {
	for pid := range s.cancel() {
		_ = syscall.Kill(pid, syscall.SIGCONT)
	}
}
