// Package process manages the server processes of tests on Linux: it finds executables, allocates ports, starts,
// freezes and kills servers, and shows their logs on failure. Each server's package provides its configuration and
// health check.
package process

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/internal/sys/osproc"
)

// Member is one server. Dir stays the same across restarts. The methods are safe for concurrent use, except that calls
// of Launch must not overlap.
type Member struct {
	// Dir is the server's directory, which contains its log. The caller creates it.
	Dir string

	// Name and Addrs (host:port) are assigned by Cluster. Member itself does not use them.
	Name  string
	Addrs []string

	// Enter, if not nil, is called on the thread that starts the server. It may change thread state such as the network
	// namespace; the thread is not reused.
	EnterNamespace func() error

	mu       sync.Mutex               // held while signaling the process and throughout a restart
	instance atomic.Pointer[instance] // nil if not running; not guarded by mu, because a restart awaits the new run
}

// Launch starts a program with its output appended to the member's log. The previous process must have exited; see Kill
// and Restart.
func (m *Member) Launch(program string, args []string) error {
	r, err := launch(program, args, m.logFile(), m.EnterNamespace)
	if err != nil {
		return err
	}
	m.instance.Store(r)
	return nil
}

// Kill sends SIGKILL to the server, if it is running, and waits for it to exit.
func (m *Member) Kill() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.instance.Load().kill()
	m.instance.Store(nil)
}

// Freeze sends SIGSTOP to the server and waits until all its threads have stopped. The kernel still accepts connections
// and data for it, but it does not respond.
func (m *Member) Freeze() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.instance.Load()
	if err := r.signal(osproc.SIGSTOP); err != nil {
		return err
	}
	return r.awaitStopped(5 * time.Second)
}

// Thaw resumes a frozen server.
func (m *Member) Thaw() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.instance.Load().signal(osproc.SIGCONT)
}

// Restart stops the server with SIGTERM, or SIGKILL after timeout, and calls start, which must Launch it and may
// AwaitReady it. Concurrent calls of Kill, Freeze and Thaw wait until start has returned.
func (m *Member) Restart(timeout time.Duration, start func() error) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.instance.Load().terminate(timeout)
	m.instance.Store(nil)
	return start()
}

// AwaitReady polls ready at the given interval until it returns nil, the server exits or timeout passes. The error
// includes the end of the log. The context passed to ready expires with timeout.
func (m *Member) AwaitReady(interval, timeout time.Duration, ready func(context.Context) error) error {
	r := m.instance.Load()
	if r == nil {
		return errNotRunning
	}
	ctx, cancel := context.WithTimeout(context.Background(),
		timeout) // the test's context is canceled before cleanup
	defer cancel()
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		err := ready(ctx)
		if err == nil {
			return nil
		}
		select {
		case <-r.exited:
			return fmt.Errorf("the process exited (%w):\n%s", r.exitErr, m.LogTail(20))
		case <-ctx.Done():
			return fmt.Errorf("not healthy within %v (%w):\n%s", timeout, err, m.LogTail(20))
		case <-tick.C:
		}
	}
}

// LogTail returns the last lines of the server's log.
func (m *Member) LogTail(lines int) string {
	data, err := os.ReadFile(m.logFile())
	if err != nil {
		return err.Error()
	}
	all := strings.Split(strings.TrimSpace(string(data)), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}

func (m *Member) logFile() string { return filepath.Join(m.Dir, "log") }

var errNotRunning = errors.New("the process is not running")

// instance is one process of a server. A nil instance is not running.
type instance struct {
	process *os.Process
	exited  chan struct{} // closed when the process has been reaped
	exitErr error         // exit status; valid once gone is closed
}

// launch starts a program that writes to logFile. A parent-death signal kills it if the test binary dies, which skips
// cleanup functions on a timeout. That signal is tied to the starting thread, so the thread stays locked until the
// program exits.
func launch(program string, args []string, logFile string, enter func() error) (*instance, error) {
	log, err := os.OpenFile(logFile, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	cmd := exec.Command(program, args...) // stopped by the methods below, or when the test exits
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = osproc.Attr{DieWithParent: true, NewGroup: true}.SysProcAttr()
	r := &instance{exited: make(chan struct{})}
	started := make(chan error)
	go func() {
		runtime.LockOSThread()
		var err error
		if enter == nil {
			defer runtime.UnlockOSThread()
		} else {
			err = enter() // the thread stays locked, so it exits with this goroutine
		}
		if err == nil {
			err = cmd.Start()
		}
		_ = log.Close()
		r.process = cmd.Process
		started <- err
		if err != nil {
			return
		}
		if r.exitErr = cmd.Wait(); r.exitErr == nil {
			r.exitErr = errors.New("exit status 0")
		}
		close(r.exited)
	}()
	if err := <-started; err != nil {
		return nil, fmt.Errorf("start %s: %w", program, err)
	}
	return r, nil
}

func (r *instance) signal(sig os.Signal) error {
	if r == nil {
		return errNotRunning
	}
	return r.process.Signal(sig)
}

// kill kills the process and waits for it to exit.
func (r *instance) kill() {
	if r == nil {
		return
	}
	_ = r.process.Kill() // it may have exited already
	<-r.exited
}

// terminate sends SIGTERM, and kills the process if it has not exited within timeout.
func (r *instance) terminate(timeout time.Duration) {
	if r == nil {
		return
	}
	if timeout > 0 {
		_ = r.process.Signal(syscall.SIGTERM)
		select {
		case <-r.exited:
		case <-time.After(timeout):
		}
	}
	r.kill()
}

// awaitStopped waits until every thread has stopped. Threads stop one by one, and the last may still respond to a
// request.
func (r *instance) awaitStopped(timeout time.Duration) error {
	for end := time.Now().Add(timeout); ; <-time.After(time.Millisecond) {
		running, err := r.runningThreads()
		if err != nil || running == 0 {
			return err
		}
		if time.Now().After(end) {
			return fmt.Errorf("%d threads are still running after %v", running, timeout)
		}
	}
}

// runningThreads counts the threads that are not stopped.
func (r *instance) runningThreads() (n int, err error) {
	files, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", r.process.Pid))
	if err != nil {
		return 0, err
	}
	for _, f := range files {
		text, err := os.ReadFile(f)
		if err != nil {
			continue // the thread has exited
		}
		// The state is the first letter after the name, which is in parentheses.
		if _, after, found := strings.Cut(string(text), ") "); found && after[0] != 'T' && after[0] != 't' {
			n++
		}
	}
	return n, nil
}
