package guardclient

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/internal/sys/fileowner"
	"github.com/pgregent/pgregent/internal/sys/osproc"
)

// detachTimeout is how long DetachAgent waits for the agent, which first finishes any action in progress.
const detachTimeout = time.Minute

// DetachAgent makes the agent with the given state directory exit, while the guard and PostgreSQL keep running. It returns
// the agent's process ID, or 0 if it was not running.
func DetachAgent(ctx context.Context, stateDir string) (pid int, err error) {
	ctx, cancel := context.WithTimeout(ctx, detachTimeout)
	defer cancel()
	if _, err := os.Stat(stateDir); errors.Is(err, os.ErrNotExist) {
		return 0, nil
	}
	// The guard accepts only its own user. The signal is sent as that user too, because the guard chooses the process.
	err = fileowner.RunAsOwner(stateDir, func() (err error) {
		if pid, err = AgentPID(ctx, stateDir); err != nil || pid == 0 {
			return err
		}
		if err := osproc.SignalAndWait(ctx, pid, syscall.SIGUSR2); err != nil {
			return fmt.Errorf("detach the agent (process %d): %w", pid, err)
		}
		return nil
	})
	return pid, err
}
