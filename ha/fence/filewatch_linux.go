package fence

import (
	"context"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// pollOnFileWrites is like pollUntil for a condition that depends only on the files in dirs. While none of them is
// written, it does not wake up. If the kernel cannot report writes, for example because the user has exhausted
// fs.inotify.max_user_instances, it polls.
func pollOnFileWrites(ctx context.Context, dirs []string, interval time.Duration, cond func() bool) bool {
	writes, err := watchWrites(dirs)
	if err != nil {
		return pollUntil(ctx, interval, cond)
	}
	// Closing an inotify descriptor takes milliseconds, which must not delay the caller.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = writes.Close() })
	events := make([]byte, 4096)
	for {
		pause := time.NewTimer(interval) // A busy standby writes pg_control all the time.
		if cond() {
			return true
		}
		select {
		case <-pause.C:
		case <-ctx.Done():
			return false
		}
		if _, err := writes.Read(events); err != nil {
			return pollUntil(ctx, interval, cond)
		}
	}
}

// watchWrites returns a descriptor that is readable once a file in one of the directories has been written or replaced.
func watchWrites(dirs []string) (*os.File, error) {
	fd, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	if err != nil {
		return nil, err
	}
	for _, dir := range dirs {
		if _, err := unix.InotifyAddWatch(fd, dir, unix.IN_MODIFY|unix.IN_MOVED_TO); err != nil {
			_ = unix.Close(fd)
			return nil, err
		}
	}
	return os.NewFile(uintptr(fd), "inotify"), nil
}
