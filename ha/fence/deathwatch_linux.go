package fence

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// reconcileDeathWatchPipe keeps the sessions of a synchronous primary from noticing the death of their postmaster.
//
// PostgreSQL's processes watch a pipe whose only writer is the postmaster (postmaster_alive_fds in postmaster.c). When
// it closes, each commit stops waiting for its standby and becomes visible, and a busy session can read rows that a
// failover loses (hazard B4). With the guard as a second writer, the commits keep waiting until the guard kills the
// orphans, and a killed session never makes its commit visible.
//
// Safety: a running guard kills orphans at once, but under a frozen one they keep serving their clients. The pipe is
// therefore held only while the kernel timer is set. The timer kills a frozen guard within the fencing bound, which
// closes the pipe, and the agent then kills the orphans. If the agent has failed too, a statement that is running may
// still finish, which is the exception for three failures in docs/internals/arguments.md. Rule R15 keeps standbys from confirming
// its commit. That does not help if the commit waits for no standby, if the failover was forced, or if the cluster has
// a Patroni member. Asynchronous mode has no waiting commits to hide, so the pipe is not held there.
func (g *guard) reconcileDeathWatchPipe() {
	shouldHold := g.rules.HidesPostmasterDeath() && g.problems.kernelTimer == "" && !unguarded
	switch isHeld := g.releaseDeathWatch != nil; {
	case isHeld && !shouldHold:
		g.releaseDeathWatch()
		g.releaseDeathWatch = nil
	case shouldHold && !isHeld:
		var ctx context.Context
		ctx, g.releaseDeathWatch = context.WithCancel(g.serverCtx)
		pid, dir, old := g.rules.State().Postmaster.PID, g.dataDir, g.previousPIDFile
		go func() {
			if !pollUntil(ctx, primaryUpPollInterval, func() bool { return isReadyAsPrimary(dir, pid, old) }) {
				return
			}
			if err := holdDeathWatchPipe(ctx, pid); err != nil && Alive(pid) {
				fmt.Fprintln(os.Stderr, "sessions may read unacknowledged rows if the postmaster is killed:", err)
			}
		}()
	}
}

// holdDeathWatchPipe opens the postmaster's death watch pipe for writing, and closes it when ctx is done.
func holdDeathWatchPipe(ctx context.Context, postmaster int) error {
	dir := fmt.Sprintf("/proc/%d/", postmaster)
	descriptors, err := os.ReadDir(dir + "fd")
	if err != nil {
		return err
	}
	found := false
	for _, d := range descriptors {
		// The pipes to the logging collector and from commands are blocking. They must not be held, because their
		// readers wait for the end of the file.
		if !isNonblockingPipeReader(dir, d.Name()) {
			continue
		}
		fd, err := unix.Open(dir+"fd/"+d.Name(), unix.O_WRONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
		if err != nil {
			return fmt.Errorf("open its death watch pipe: %w", err)
		}
		context.AfterFunc(ctx, func() { _ = unix.Close(fd) })
		found = true
	}
	if !found {
		return errors.New("its death watch pipe was not found")
	}
	return nil
}

// isNonblockingPipeReader reports whether a descriptor of the process in procDir is the nonblocking read end of a pipe.
func isNonblockingPipeReader(procDir, fd string) bool {
	if target, _ := os.Readlink(procDir + "fd/" + fd); !strings.HasPrefix(target, "pipe:") {
		return false
	}
	info, _ := os.ReadFile(procDir + "fdinfo/" + fd)
	_, text, _ := strings.Cut(string(info), "flags:")
	var flags int
	_, _ = fmt.Sscanf(text, "%o", &flags)
	return flags&(unix.O_ACCMODE|unix.O_NONBLOCK) == unix.O_RDONLY|unix.O_NONBLOCK
}
