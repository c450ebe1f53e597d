package pgproc

import (
	"context"
	"fmt"
	"slices"

	"github.com/pgregent/pgregent/internal/sys/osproc"
)

// AwaitExit blocks until one of the given children of a postmaster has exited, and returns nil. The process IDs are
// those that PostgreSQL reports. It returns an error if one of them is not found, or if the kernel lacks pidfd_open
// (before Linux 5.3). Waiting takes no CPU time and no thread.
func AwaitExit(ctx context.Context, postmaster int, innerPIDs []int) error {
	children := Children(postmaster)
	exited := make(chan error, len(innerPIDs))
	for _, inner := range innerPIDs {
		i := slices.IndexFunc(children, func(c Child) bool { return c.InnerPID == inner })
		if i < 0 {
			return fmt.Errorf("the postmaster has no child process %d", inner)
		}
		process, err := osproc.OpenProcess(children[i].PID)
		if err != nil {
			return fmt.Errorf("open process %d: %w", children[i].PID, err)
		}
		defer process.Close() // also ends the wait
		go func() { exited <- process.Wait() }()
	}
	select {
	case err := <-exited:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
