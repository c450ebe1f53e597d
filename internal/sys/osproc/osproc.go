// Package osproc wraps Linux's process control and /proc, so that its callers compile on every system.
// Code that manages real servers checks Supported at its entry point and returns ErrUnsupported.
package osproc

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"time"
)

// Supported reports whether this system can run a guard and a managed PostgreSQL server.
const Supported = runtime.GOOS == "linux"

// ErrUnsupported is the error of an operation that needs Linux. It matches errors.ErrUnsupported.
var ErrUnsupported = fmt.Errorf("%w on %s: supported only on Linux", errors.ErrUnsupported, runtime.GOOS)

// Attr describes how a child process relates to its parent.
type Attr struct {
	NewSession    bool // the child leads a new session
	NewGroup      bool // the child leads a new process group
	DieWithParent bool // the child receives SIGKILL when the thread that started it exits
}

// DefaultTimerSlack is the kernel's default for SetTimerSlack.
const DefaultTimerSlack = 50 * time.Microsecond

// RestoreName names this process after its first argument. Linux names it after the executed path, so a process that was started as
// /proc/self/exe would be "exe" to ps and pgrep. It does nothing on other systems.
func RestoreName() { _ = os.WriteFile("/proc/self/comm", []byte(filepath.Base(os.Args[0])), 0) }

// Sleep sleeps for d. If ctx ends first, it returns the cause.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// ClosedWithin waits up to d for done to be closed, and reports whether it was.
func ClosedWithin(done <-chan struct{}, d time.Duration) bool {
	select {
	case <-done:
		return true
	case <-time.After(d):
		return false
	}
}

// BootID returns a value that changes when the machine boots, or "" if the system provides none.
func BootID() string {
	id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return strings.TrimSpace(string(id))
}

// usualOpenFileLimit is the lowest limit that systems have by default.
const usualOpenFileLimit = 1024
