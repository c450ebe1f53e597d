package fence

import (
	"bytes"
	"os"
	"strconv"
	"sync"
	"syscall"
	"time"
)

// freezeInterval is the time between scans for new sessions.
const freezeInterval = 10 * time.Millisecond

// freezer tracks the sessions that were sent SIGSTOP and can no longer respond to clients.
type freezer struct {
	mu      sync.Mutex
	pids    map[int]bool
	all     bool // all sessions that existed at the start are stopped
	stopped bool // send no more signals
}

// freeze sends SIGSTOP to client backends (rules.Freeze). It runs in the background, because reading process titles may
// block on swapped-out memory.
//
// Safety: if the guard dies from here on, the postmaster still receives SIGQUIT. It forwards the signal and kills the
// remaining backends 5 s later; until then the stopped ones acknowledge nothing (hazards A2, A4). Other PostgreSQL
// processes keep running: without its logger, the postmaster could block forever while logging the shutdown request.
func (g *guard) freeze() *freezer {
	f := &freezer{pids: map[int]bool{}}
	postmaster := g.rules.State().Postmaster.PID
	go func() {
		for seen := map[int]bool{}; ; time.Sleep(freezeInterval) { // new clients may still connect
			for _, pid := range children(postmaster) {
				if !seen[pid] && isSession(pid) {
					seen[pid] = true
					f.stop(pid)
				}
			}
			if !f.finishPass() {
				return
			}
		}
	}()
	return f
}

func (f *freezer) stop(pid int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.stopped {
		f.pids[pid] = syscall.Kill(pid, syscall.SIGSTOP) == nil
	}
}

// finishPass records that a scan is complete and reports whether to scan again.
func (f *freezer) finishPass() (more bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.all = true
	return !f.stopped
}

func (f *freezer) complete() bool {
	if f == nil {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.all
}

// end stops the freezer and returns the processes that it signaled.
func (f *freezer) end() map[int]bool {
	if f == nil {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.stopped = true
	return f.pids
}

// isSession reports whether a PostgreSQL process is a client backend. Only the titles of client backends and walsenders
// contain a client address, "[local] " or "host(port) ". A process with an unreadable or different title keeps running
// until SIGKILL.
func isSession(pid int) bool {
	title, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/cmdline")
	return (bytes.Contains(title, []byte("[local] ")) || bytes.Contains(title, []byte(") "))) &&
		!bytes.Contains(title, []byte("walsender "))
}
