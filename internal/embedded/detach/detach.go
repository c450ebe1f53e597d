//go:build linux

package detach

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/internal/agent/guardclient"
	"github.com/pgregent/pgregent/internal/sys/fileowner"
)

// timeout is how long StopAgent waits for the agent, which first finishes any action in progress.
const timeout = time.Minute

// StopAgent makes the agent with the given state directory exit, and returns its process ID, or 0 if it was not running.
func StopAgent(ctx context.Context, stateDir string) (pid int, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if _, err := os.Stat(stateDir); errors.Is(err, os.ErrNotExist) {
		return 0, nil
	}
	// The guard accepts only its own user. The signal is sent as that user too, because the guard chooses the process.
	err = fileowner.RunAsOwner(stateDir, func() (err error) {
		if pid, err = guardclient.AgentPID(ctx, stateDir); err != nil || pid == 0 {
			return err
		}
		if err := SignalAndWait(ctx, pid, syscall.SIGUSR2); err != nil {
			return fmt.Errorf("detach the agent (process %d): %w", pid, err)
		}
		return nil
	})
	return pid, err
}

// SignalAndWait signals a process, which need not be a child, and waits for it to exit.
func SignalAndWait(ctx context.Context, pid int, sig syscall.Signal) error {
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
