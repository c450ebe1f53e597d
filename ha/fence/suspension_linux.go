package fence

import (
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync"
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
	ended    chan struct{}
	end      func()
}

// suspensionScanInterval is the time between two scans for new sessions.
const suspensionScanInterval = time.Millisecond

// reconcileSuspension suspends or resumes the sessions according to the read lease.
func (g *guard) reconcileSuspension() {
	s := g.rules.State()
	// A fast shutdown terminates the sessions, and has to continue them for that.
	mustSuspend := s.ReadLease.Lapsed && s.Postmaster.Running && s.Postmaster.Primary && g.fastShutdown == nil
	switch isStopping := g.rules.IsFencing() || s.Postmaster.Stopping; {
	case mustSuspend && g.suspension == nil:
		g.commitHold.setPaused(true)
		g.suspension = suspendSessions(s.Postmaster.PID, g.dataDir, g.agentRole)
	case !s.ReadLease.Lapsed && g.suspension != nil && !isStopping:
		g.suspension.resume()
		g.suspension = nil
		g.commitHold.setPaused(false)
	}
}

// suspendSessions works in the background, because reading process titles may block on swapped-out memory, and the login gate on
// the disk.
func suspendSessions(postmaster int, dataDir, agentRole string) *suspension {
	s := &suspension{sessions: newSessionFreezer(), ended: make(chan struct{})}
	s.end = sync.OnceFunc(func() { close(s.ended) })
	s.sessions.spare = func(title string) bool { return isAgentSession(title, agentRole) }
	go s.repeat(func() { s.sessions.freezeNewSessions(postmaster) })
	go s.gateLogins(postmaster, dataDir)
	return s
}

func (s *suspension) repeat(step func()) {
	for step(); !osproc.ClosedWithin(s.ended, suspensionScanInterval); {
		step()
	}
}

// gateLogins keeps a new session from answering a query between two scans. Every backend opens the file below after it has set its
// title and before it authenticates the client. A file lease makes that wait until the guard has seen the title (see "Leases" in
// fcntl(2)). On a file system without leases, the scans remain.
func (s *suspension) gateLogins(postmaster int, dataDir string) {
	fd, err := unix.Open(filepath.Join(dataDir, "global", "pg_filenode.map"), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return
	}
	defer func() { _ = unix.Close(fd) }()
	s.repeat(func() {
		if lease, _ := unix.FcntlInt(uintptr(fd), unix.F_GETLEASE, 0); lease == unix.F_WRLCK {
			return // No process is waiting.
		}
		s.sessions.freezeNewSessions(postmaster)
		_, _ = unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_UNLCK)
		_, _ = unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_WRLCK) // It fails while a process that was waiting has the file open.
	})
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

// isAgentSession reports whether a title of the form "postgres: CLUSTER: ROLE DATABASE HOST(PORT) ACTIVITY" is that of a session
// of the agent's role from this machine.
func isAgentSession(title, role string) bool {
	_, rest, isRole := strings.Cut(title, ": "+role+" ")
	if !isRole || role == "" {
		return false
	}
	_, client, _ := strings.Cut(rest, " ")
	host, _, _ := strings.Cut(client, "(")
	if strings.HasPrefix(client, "[local] ") || host == "localhost" {
		return true
	}
	ip, err := netip.ParseAddr(host)
	if err != nil || ip.IsLoopback() {
		return err == nil
	}
	local, _ := net.InterfaceAddrs()
	return slices.ContainsFunc(local, func(a net.Addr) bool { return strings.HasPrefix(a.String(), host+"/") })
}
