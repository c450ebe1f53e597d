package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/cmd/internal/ctl"
	"github.com/pgregent/pgregent/ha"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/internal/fileowner"
)

// detachTimeout is how long `pgregent detach` waits for the daemon, which first finishes any action in progress.
const detachTimeout = time.Minute

// detachCommand returns the detach command.
func (o Options) detachCommand() *cobra.Command {
	var asJSON *bool
	c := daemonCommand("detach", "Stop the agent but leave PostgreSQL running, for an upgrade",
		func(ctx context.Context, path string, environ []string, out, _ io.Writer) error {
			return o.runDetach(ctx, path, environ, out, *asJSON)
		})
	asJSON = ctl.JSONFlag(c)
	return c
}

// runDetach implements `pgregent detach FILE.yml`. It makes the daemon exit without affecting the guard, PostgreSQL or
// the lease.
func (o Options) runDetach(ctx context.Context, path string, environ []string, out io.Writer, asJSON bool) error {
	c, _, err := config.Load(path, environ, o.extensionSections()...)
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	if c.IsWitness() {
		return errors.New("detach: a witness has no PostgreSQL; restart it, or send its agent SIGUSR2 to leave etcd running")
	}
	pid, err := detachAgent(ctx, c)
	if err != nil {
		return err
	}
	if pid == 0 {
		return fmt.Errorf("detach: no agent is running for the data directory %s", c.PostgreSQL.DataDir)
	}
	if asJSON {
		return ctl.WriteJSON(out, map[string]any{"member": c.Name, "pid": pid})
	}
	fmt.Fprintf(out, "detached: the agent (PID %d) has exited and PostgreSQL keeps running under its guard; "+
		"on the leader, restart the agent before the lease expires\n", pid)
	return nil
}

// detachAgent makes the member's agent exit and returns its process ID, or 0 if it was not running.
func detachAgent(ctx context.Context, c *config.Config) (pid int, err error) {
	ctx, cancel := context.WithTimeout(ctx, detachTimeout)
	defer cancel()
	if _, err := os.Stat(c.StateDir()); errors.Is(err, os.ErrNotExist) {
		return 0, nil
	}
	// The guard accepts only its own user. The signal is sent as that user too, because the guard chooses the process.
	err = fileowner.Run(c.StateDir(), func() (err error) {
		if pid, err = fence.AgentPID(ctx, c.StateDir()); err != nil || pid == 0 {
			return err
		}
		if err := signalAndWait(ctx, pid, syscall.SIGUSR2); err != nil {
			return fmt.Errorf("detach: process %d: %w", pid, err)
		}
		return nil
	})
	return pid, err
}

// signalAndWait signals a process, which need not be a child, and waits for it to exit.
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

// detachOnSignal detaches the node on SIGUSR2.
func (d *daemon) detachOnSignal(ctx context.Context, node *ha.Node) {
	select {
	case <-ctx.Done():
	case <-d.detachSignals:
		d.detached.Store(true)
		node.Detach()
	}
}
