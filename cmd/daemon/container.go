package daemon

import (
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/cmd/internal/ctl"
)

// inContainerEnv is set for a daemon started by runAsContainerInit. The container stops when that daemon shuts down.
const inContainerEnv = "PGREGENT_IN_CONTAINER"

// minUptimeForRestart is how long the daemon must have run for runAsContainerInit to restart it. After an earlier exit
// the container stops, so that its supervisor notices the failure and backs off.
const minUptimeForRestart = 5 * time.Second

// runAsContainerInit implements `pgregent run` as PID 1 of a container. PID 1 must reap orphans, and its exit kills all
// other processes, so it acts only as an init process and runs the daemon as its child. If the daemon crashes or is
// detached, runAsContainerInit restarts it while PostgreSQL keeps running under its guard.
func runAsContainerInit(errOut io.Writer) error {
	requests, ended := make(chan os.Signal, 16), make(chan os.Signal, 1)
	signal.Notify(requests, syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGUSR2)
	signal.Notify(ended, syscall.SIGCHLD)
	for {
		started := time.Now()
		daemon, err := syscall.ForkExec("/proc/self/exe", os.Args,
			&syscall.ProcAttr{Files: []uintptr{0, 1, 2}, Env: append(os.Environ(), inContainerEnv+"=1")})
		if err != nil {
			return fmt.Errorf("container init process: start the agent: %w", err)
		}
		status, stopRequested := superviseDaemon(daemon, requests, ended)
		if stopRequested || time.Since(started) < minUptimeForRestart {
			if status.Signaled() {
				return ctl.ExitStatus(128 + int(status.Signal()))
			}
			return ctl.ExitStatus(status.ExitStatus())
		}
		fmt.Fprintf(errOut, "pgregent: the agent exited (exit status %d, signal %d); restarting it\n",
			status.ExitStatus(), status.Signal())
	}
}

// superviseDaemon forwards signals to the daemon and reaps children until the daemon exits. stopRequested reports
// whether SIGTERM or SIGINT was forwarded.
func superviseDaemon(daemon int, requests, ended <-chan os.Signal) (status syscall.WaitStatus, stopRequested bool) {
	for {
		select {
		case s := <-requests:
			stopRequested = stopRequested || s == syscall.SIGTERM || s == syscall.SIGINT
			_ = syscall.Kill(daemon, s.(syscall.Signal)) // only this loop reaps it, so the PID cannot have been reused
		case <-ended:
			for {
				var childStatus syscall.WaitStatus
				pid, err := syscall.Wait4(-1, &childStatus, unix.WNOHANG, nil)
				if pid == daemon {
					return childStatus, stopRequested
				}
				if pid <= 0 && err != syscall.EINTR {
					break
				}
			}
		}
	}
}
