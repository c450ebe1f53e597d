package fence

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/internal/sys/osproc"
)

// The deputy is a second process that has the seccomp listener of a commitHold open. Without it, the guard's death would make
// the kernel fail every intercepted write, which PostgreSQL ignores. A backend whose wait was canceled while the guard was
// frozen could then acknowledge its commit before the postmaster has terminated it.

// deputyEnv is the environment variable that tells a process to run as the deputy. Its value is the postmaster's process ID.
const deputyEnv = "PGREGENT_GUARD_DEPUTY"

const deputyRestartDelay = time.Second

// superviseDeputy keeps a deputy running until ctx is done. It takes over the calling thread, because children of the main thread
// are treated as PostgreSQL's orphans and killed.
func superviseDeputy(ctx context.Context, listener *os.File, postmaster int) {
	runtime.LockOSThread()
	dropAmbientCapabilities()
	for {
		c := exec.CommandContext(ctx, "/proc/self/exe", os.Args[1:]...)
		c.Args[0] = "pgregent-deputy"
		c.Env = append(os.Environ(), deputyEnv+"="+strconv.Itoa(postmaster))
		c.ExtraFiles = []*os.File{listener}
		// A deputy that was stopped along with the guard would block the postmaster's log, and with that its shutdown.
		c.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGCONT}
		_, err := c.StdinPipe() // The deputy sees its end when the guard dies.
		if err == nil {
			err = c.Run()
		}
		if osproc.Sleep(ctx, deputyRestartDelay) != nil {
			return
		}
		fmt.Fprintln(os.Stderr, "restarting the guard's deputy:", err)
	}
}

// runDeputy waits for the guard's death. The postmaster then gets SIGQUIT, and logs that before it terminates its children. The
// deputy allows the postmaster's writes, and kills any other process that logs.
func runDeputy(postmaster int) {
	_, _ = io.Copy(io.Discard, os.Stdin)
	// If the guard had received a write of the postmaster and not allowed it yet, this makes the postmaster repeat it.
	_ = syscall.Kill(postmaster, syscall.SIGSTOP)
	_ = syscall.Kill(postmaster, syscall.SIGCONT)
	listener := os.NewFile(3, "seccomp listener")
	receiveLogWrites(listener, func(w logWrite) {
		if int(w.pid) == postmaster {
			allowLogWrite(listener, w)
		} else {
			_ = syscall.Kill(int(w.pid), syscall.SIGKILL)
		}
	})
}
