package daemon

import (
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// firstEnv marks the environment of a daemon whose end is that of its container.
const firstEnv = "PGREGENT_IN_CONTAINER"

// settled is how long a daemon has to have run to be started again here. Before that the container ends, so that
// whoever runs it sees that something is wrong, and waits longer each time.
const settled = 5 * time.Second

// runFirst is `pgregent run` as the first process of a container, which has duties that others do not have: orphans
// become its children, and everything ends with it. So it is no more than that, and the daemon is its child. When that
// one dies or was detached it is started again, and PostgreSQL has gone on under its guard.
func runFirst(errOut io.Writer) error {
	requests, ended := make(chan os.Signal, 16), make(chan os.Signal, 1)
	signal.Notify(requests, syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGUSR2)
	signal.Notify(ended, syscall.SIGCHLD)
	for {
		began := time.Now()
		daemon, err := syscall.ForkExec("/proc/self/exe", os.Args,
			&syscall.ProcAttr{Files: []uintptr{0, 1, 2}, Env: append(os.Environ(), firstEnv+"=1")})
		if err != nil {
			return fmt.Errorf("the first process of this container cannot start the daemon: %w", err)
		}
		status, asked := attend(daemon, requests, ended)
		if asked || time.Since(began) < settled {
			if status.Signaled() {
				return exitCode(128 + int(status.Signal()))
			}
			return exitCode(status.ExitStatus())
		}
		fmt.Fprintf(errOut, "pgregent: the daemon has ended (exit status %d, signal %d) and is started again\n",
			status.ExitStatus(), status.Signal())
	}
}

// attend hands signals to the daemon and waits for every child until the daemon has ended. asked says that it was told
// to.
func attend(daemon int, requests, ended <-chan os.Signal) (status syscall.WaitStatus, asked bool) {
	for {
		select {
		case s := <-requests:
			asked = asked || s == syscall.SIGTERM || s == syscall.SIGINT
			_ = syscall.Kill(daemon, s.(syscall.Signal)) // nobody else waits for it, so the number is still its own
		case <-ended:
			for {
				var of syscall.WaitStatus
				pid, err := syscall.Wait4(-1, &of, unix.WNOHANG, nil)
				if pid == daemon {
					return of, asked
				}
				if pid <= 0 && err != syscall.EINTR {
					break
				}
			}
		}
	}
}
