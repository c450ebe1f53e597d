package upgrade

import (
	"context"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
	"github.com/pgregent/pgregent/postgres/local/internal/programs"
)

// stopTimeout bounds the wait for a temporary server or another leftover process of an upgrade to exit.
const stopTimeout = time.Minute

// pollInterval is short, because most waits are part of the outage.
const pollInterval = 5 * time.Millisecond

// processTagEnv returns the environment variable that marks the processes of this member's upgrades. The servers that
// pg_upgrade starts leave its process group, and its other children outlive it if the agent is killed.
func (u *Upgrader) processTagEnv() string { return "PGREGENT_UPGRADE=" + u.Dir.Path }

// runTagged runs a program with the processTagEnv.
func (u *Upgrader) runTagged(ctx context.Context, invocation programs.Invocation) (programs.Output, error) {
	invocation.Env = append(slices.Clone(invocation.Env), u.processTagEnv())
	return u.Programs.Run(ctx, invocation)
}

// stopLeftoverProcesses ends the processes that have the processTagEnv. Servers get a fast shutdown, which spares the old
// cluster a crash recovery.
func (u *Upgrader) stopLeftoverProcesses(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	for {
		left := pgproc.FindPIDsByEnv(u.processTagEnv())
		if len(left) == 0 {
			return nil
		}
		for _, pid := range left {
			signal := syscall.SIGKILL
			if osproc.ReadProc(pid, "comm") == "postgres\n" {
				signal = syscall.SIGINT
			}
			_ = osproc.Kill(pid, signal) // it may have exited
		}
		if err := osproc.Sleep(ctx, 10*pollInterval); err != nil {
			return fmt.Errorf("the processes %v of the upgrade have not exited: %w", left, err)
		}
	}
}
