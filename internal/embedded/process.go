//go:build linux

package embedded

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/internal/sys/osproc"
)

// stopTimeout is how long etcd may take to hand over the raft leadership and exit, before it is killed.
const stopTimeout = 5 * time.Second

// The server holds a POSIX lock on this file. The kernel reports the holder's PID and releases the lock when it exits,
// so unlike a PID file it is never stale.
func (c Config) lockFile() string { return filepath.Join(c.StateDir(), "etcd.lock") }

// AcquireServerLock marks the calling process as the member's server until it closes the file or exits. It returns
// ErrRunning if there is another. The process must not call ServerPID, IsServerRunning or StopServer, because closing
// the file anywhere releases the lock.
func AcquireServerLock(c Config) (*os.File, error) {
	f, err := os.OpenFile(c.lockFile(), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	err = unix.FcntlFlock(f.Fd(), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK})
	if err == nil {
		return f, nil
	}
	_ = f.Close()
	if errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EACCES) {
		return nil, ErrRunning
	}
	return nil, fmt.Errorf("lock %s: %w", c.lockFile(), err)
}

// IsCurrentLockFile reports whether f, the result of AcquireServerLock, is still the lock file. It is not after the
// state directory was deleted.
func IsCurrentLockFile(c Config, f *os.File) bool {
	held, heldErr := f.Stat()
	current, err := os.Stat(c.lockFile())
	return heldErr == nil && err == nil && os.SameFile(held, current)
}

// ServerPID returns the process ID of the member's server, or 0 if it is not running.
func ServerPID(c Config) int {
	f, err := os.Open(c.lockFile())
	if err != nil {
		return 0
	}
	defer func() { _ = f.Close() }()
	lock := unix.Flock_t{Type: unix.F_WRLCK}
	if err := unix.FcntlFlock(f.Fd(), unix.F_GETLK, &lock); err != nil || lock.Type == unix.F_UNLCK {
		return 0
	}
	return int(lock.Pid)
}

// IsServerRunning reports whether the member's server is running.
func IsServerRunning(c Config) bool { return ServerPID(c) != 0 }

// StopServer stops the member's server, if it is running, and waits until it has exited. A running agent starts it again.
func StopServer(ctx context.Context, c Config) error {
	p := findProcess(c)
	if p == nil {
		return nil
	}
	defer p.Close()
	return p.stop(ctx)
}

// process is a handle to a server, which need not be a child of this process.
type process struct {
	*osproc.Process
	pid    int
	exited chan struct{} // closed when the process has exited or the handle is closed
}

// findProcess returns the running server, or nil.
func findProcess(c Config) *process {
	pid := ServerPID(c)
	if pid == 0 {
		return nil
	}
	p, err := openProcess(pid)
	if err != nil {
		return nil
	}
	if ServerPID(c) != pid { // it exited meanwhile, and the PID may have been reused
		p.Close()
		return nil
	}
	return p
}

func openProcess(pid int) (*process, error) {
	handle, err := osproc.OpenProcess(pid)
	if err != nil {
		return nil, fmt.Errorf("open process %d: %w", pid, err)
	}
	p := &process{Process: handle, pid: pid, exited: make(chan struct{})}
	go func() {
		defer close(p.exited)
		_ = p.Wait() // fails only when the handle is closed
	}()
	return p, nil
}

// stop terminates the process, and kills it after stopTimeout.
func (p *process) stop(ctx context.Context) error {
	for _, sig := range []unix.Signal{unix.SIGTERM, unix.SIGKILL} {
		_ = p.Signal(sig) // it may have exited
		select {
		case <-p.exited:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(stopTimeout):
		}
	}
	return fmt.Errorf("the embedded etcd (PID %d) did not exit after SIGKILL; its disk may be stalled", p.pid)
}
