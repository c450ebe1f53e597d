package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/ha"
	"github.com/pgregent/pgregent/ha/fence"
)

// detachTimeout is how long `pgregent detach` waits for the daemon: it lets a long action end first.
const detachTimeout = time.Minute

// runDetach is `pgregent detach FILE.yml`: the daemon of the file ends and leaves guard, PostgreSQL and lease as they
// are.
func (o Options) runDetach(ctx context.Context, path string, environ []string, out, _ io.Writer) error {
	c, _, err := config.Load(path, environ, o.sections()...)
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	ctx, cancel := context.WithTimeout(ctx, detachTimeout)
	defer cancel()
	pid, err := fence.AgentPID(ctx, stateDir(c))
	if err != nil {
		return err
	}
	if pid == 0 {
		return fmt.Errorf("detach: no pgregent serves the data directory %s", c.PostgreSQL.DataDir)
	}
	if err := signalAndWait(ctx, pid, syscall.SIGUSR2); err != nil {
		return fmt.Errorf("detach: process %d: %w", pid, err)
	}
	fmt.Fprintf(out, "detached: process %d has ended, PostgreSQL goes on under its guard; a leader must be started again before its lease ends\n", pid)
	return nil
}

// stateDir is where the guard of the file's node lives.
func stateDir(c *config.Config) string {
	return cmp.Or(c.PostgreSQL.StateDir, strings.TrimRight(c.PostgreSQL.DataDir, "/")+".pgregent")
}

// signalAndWait signals a process that is not a child, and waits for its end.
func signalAndWait(ctx context.Context, pid int, sig syscall.Signal) error {
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(fd) }()
	if err := unix.PidfdSendSignal(fd, sig, nil, 0); err != nil {
		return err
	}
	for ctx.Err() == nil {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 100)
		if err != nil && !errors.Is(err, unix.EINTR) {
			return err
		}
		if n > 0 {
			return nil
		}
	}
	return ctx.Err()
}

// onDetach lets SIGUSR2 end this program without ending anything else.
func onDetach(ctx context.Context, node *ha.Node) {
	usr2 := make(chan os.Signal, 1)
	signal.Notify(usr2, syscall.SIGUSR2)
	defer signal.Stop(usr2)
	select {
	case <-ctx.Done():
	case <-usr2:
		node.Detach()
	}
}
