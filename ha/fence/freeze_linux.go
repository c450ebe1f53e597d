package fence

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/internal/sys/osproc"
)

// freezeScanInterval is the time between scans for new sessions.
const freezeScanInterval = 10 * time.Millisecond

// sessionFreezer tracks the sessions that were sent SIGSTOP and can no longer respond to clients.
type sessionFreezer struct {
	spare func(pid int, title string) bool // selects sessions that keep running; optional

	mu                    sync.Mutex
	frozenPIDs            map[int]bool
	initialSessionsFrozen bool // all sessions that existed at the start are stopped
	canceled              bool // send no more signals
}

// freezeSessions sends SIGSTOP to client backends (fencerules.FreezeSessions). It runs in the background, because
// reading process titles may block on swapped-out memory.
//
// Safety: if the guard dies from here on, the postmaster still receives SIGQUIT. It forwards the signal and kills the
// remaining backends 5 s later; until then the stopped ones acknowledge nothing (hazards A2, A4). Other PostgreSQL
// processes keep running: without its logger, the postmaster could block forever while logging the shutdown request.
func (g *guard) freezeSessions() *sessionFreezer {
	f := newSessionFreezer()
	postmaster := g.rules.State().Postmaster.PID
	go func() {
		for ; ; time.Sleep(freezeScanInterval) { // new clients may still connect
			f.freezeNewSessions(postmaster)
			if !f.finishScanAndCheckForMore() {
				return
			}
		}
	}()
	return f
}

func newSessionFreezer() *sessionFreezer { return &sessionFreezer{frozenPIDs: map[int]bool{}} }

// freezeNewSessions sends SIGSTOP to the client backends that have not had it.
func (f *sessionFreezer) freezeNewSessions(postmaster int) {
	for _, pid := range childPIDs(postmaster) {
		if f.isFrozen(pid) {
			continue
		}
		if title := osproc.ReadProc(pid, "cmdline"); isClientBackend(title) && (f.spare == nil || !f.spare(pid, title)) {
			f.freezeProcess(pid)
		}
	}
}

func (f *sessionFreezer) isFrozen(pid int) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.frozenPIDs[pid]
}

// haveAllStopped reports whether every session that was sent SIGSTOP has stopped or exited.
func (f *sessionFreezer) haveAllStopped() bool {
	f.mu.Lock()
	pids := slices.Collect(maps.Keys(f.frozenPIDs))
	f.mu.Unlock()
	return !slices.ContainsFunc(pids, func(pid int) bool { return strings.ContainsAny(osproc.ReadStat(pid).State, "RSD") })
}

func (f *sessionFreezer) freezeProcess(pid int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.canceled && syscall.Kill(pid, syscall.SIGSTOP) == nil {
		f.frozenPIDs[pid] = true
	}
}

// signalFrozen sends a signal to each session that was sent SIGSTOP. No scan may be running.
func (f *sessionFreezer) signalFrozen(sig syscall.Signal) {
	for pid := range f.frozenPIDs {
		f.signalUnlessCanceled(pid, sig)
	}
}

func (f *sessionFreezer) signalUnlessCanceled(pid int, sig syscall.Signal) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.canceled {
		_ = syscall.Kill(pid, sig)
	}
}

// finishScanAndCheckForMore records that a scan is complete and reports whether to scan again.
func (f *sessionFreezer) finishScanAndCheckForMore() (more bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.initialSessionsFrozen = true
	return !f.canceled
}

func (f *sessionFreezer) isComplete() bool {
	if f == nil {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.initialSessionsFrozen
}

// cancel stops the freezer and returns the processes that it signaled.
func (f *sessionFreezer) cancel() map[int]bool {
	if f == nil {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.canceled = true
	return f.frozenPIDs
}

// isClientBackend reports whether a process title is that of a client backend. Only the titles of client backends and
// walsenders contain a client address, "[local] " or "host(port) ". A process with an unreadable or different title
// keeps running until SIGKILL.
func isClientBackend(title string) bool {
	hasClientAddress := strings.Contains(title, "[local] ") || strings.Contains(title, ") ")
	return hasClientAddress && !strings.Contains(title, "walsender ")
}
