package pgproc

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"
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
		process, err := openPidfd(children[i].PID)
		if err != nil {
			return fmt.Errorf("open process %d: %w", children[i].PID, err)
		}
		defer func() { _ = process.Close() }() // also ends the wait
		go func() { exited <- awaitReadable(process) }()
	}
	select {
	case err := <-exited:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// openPidfd returns a descriptor that becomes readable when the process exits. It is non-blocking, so that os.File
// waits for it through the runtime's poller.
func openPidfd(pid int) (*os.File, error) {
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return nil, err
	}
	if err := unix.SetNonblock(fd, true); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), "pidfd"), nil
}

func awaitReadable(f *os.File) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	return raw.Read(func(fd uintptr) bool {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
		return n != 0 || err != nil // After an error, a false alarm is better than a missed exit.
	})
}
