package archive

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/internal/pg/archivefilter"
	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
	"github.com/pgregent/pgregent/postgres/local/internal/timelines"
)

// A standby runs restore_command whenever it does not stream. PostgreSQL gives the command no timeout, and until it returns,
// the startup process does not reload, stream or promote. This file ends such a wait: the server is told that the file is missing.
//
// Safety: elections compare only the WAL that members have in pg_wal, so no guarantee depends on the archive. A standby asks for a
// missing file again later. A backup that is being restored and a standby cluster without a host have their WAL nowhere else, and
// recovery without standby.signal would end at the missing file, so their commands are never interrupted.

const (
	restorePollInterval = 250 * time.Millisecond
	// restoreIdleTimeout is how long restore_command must transfer almost nothing before it counts as hung.
	restoreIdleTimeout = 5 * time.Second
	// unresponsiveIdleTimeout takes its place once another request has timed out.
	unresponsiveIdleTimeout = 2 * time.Second
	// newUpstreamSeconds is how long a standby bypasses the archive in favor of a new upstream. It ends before the agent would
	// report WAL that the upstream lacks.
	newUpstreamSeconds = 4
)

// restoreWatch is the state of the search for a restore_command that hangs.
type restoreWatch struct {
	mu         sync.Mutex
	command    pgproc.RecoveryCommand // the running restore_command, as it was when it last made progress
	progressAt time.Time
	// hangs counts the consecutive hangs of hungRequest since the server last started, streamed or changed its
	// upstream. Each hang doubles the timeout, so that a standby that depends on a very slow archive still gets its
	// WAL.
	hangs       int
	hungRequest string // the command line, which names the file
	upstream    string
}

// BypassArchiveIfRestoreHangs bypasses the archive for a while if restore_command hangs. Call it with every
// observation. It does not block.
func (a *Archiver) BypassArchiveIfRestoreHangs(st postgres.Status) {
	w := &a.restoreWatch
	if !a.conf.ArchiveAccess().HidesHistoryFiles() || !w.mu.TryLock() {
		return
	}
	go func() { // The disk may hang.
		defer w.mu.Unlock()
		upstream := net.JoinHostPort(st.FollowsHost, strconv.Itoa(st.FollowsPort))
		hasNewUpstream := st.Responding && upstream != w.upstream
		if st.Streaming || hasNewUpstream || errors.Is(st.Err, postgres.ErrNotRunning) {
			w.hangs = 0
			w.upstream = upstream
		}
		if !st.Streaming && !st.RunsAsPrimary() {
			a.interruptIdleRestoreLocked(restoreIdleTimeout << w.hangs)
		}
	}()
}

// BypassHungRestoreDuringPromotion is like BypassArchiveIfRestoreHangs, but makes no allowance for a slow archive. It
// runs until stop is called.
func (a *Archiver) BypassHungRestoreDuringPromotion(ctx context.Context) (stop func()) {
	return startPolling(ctx, func() { a.interruptIdleRestore(restoreIdleTimeout) })
}

// interruptIdleRestore calls interruptIdleRestoreLocked unless another check is running.
func (a *Archiver) interruptIdleRestore(timeout time.Duration) {
	if w := &a.restoreWatch; w.mu.TryLock() {
		defer w.mu.Unlock()
		a.interruptIdleRestoreLocked(timeout)
	}
}

// CloseArchive keeps the running standby from restoring WAL until it restarts, gets an upstream, or reopen is called. If the archive
// is closed already, reopen does nothing, because an earlier promotion may still complete.
func (a *Archiver) CloseArchive() (reopen func(), err error) {
	changed, marker := false, a.dir.WALFile(timelines.ClosedMarker)
	postmaster, err := os.ReadFile(a.dir.Join("postmaster.pid"))
	if err == nil {
		changed, err = atomicfile.WriteIfChanged(marker, postmaster, 0o600)
	}
	return func() {
		if changed {
			_ = os.Remove(marker)
		}
	}, err
}

// PreferNewUpstream makes a standby that is about to get another member as its upstream ask that member before the archive.
// PostgreSQL would first ask the archive for several files, while the commits of a new leader wait for the standby.
func (a *Archiver) PreferNewUpstream(up postgres.Upstream) {
	if up.Host != "" && !up.Keep {
		_ = os.Remove(a.dir.WALFile(timelines.ClosedMarker)) // The agent may have exited before it requested a promotion.
	}
	last := a.conf.LastApplied()
	isNewMember := up.Host != "" && !up.Keep && !up.Remote && last != nil && last.Upstream().Name != up.Name
	if !isNewMember || !a.conf.ArchiveAccess().HidesHistoryFiles() {
		return
	}
	marker := fmt.Appendf(nil, "%d %d\n", time.Now().Unix(), newUpstreamSeconds)
	if os.WriteFile(a.dir.WALFile(timelines.BypassMarker), marker, 0o600) == nil { // Otherwise it only takes longer.
		interruptRestoreCommand(a.findInterruptibleRestore(), timelines.InterruptSignal)
	}
}

// StartInterruptingRestores keeps restore_command from occupying the startup process for more than a moment, until stop
// is called. The archive is not bypassed, so a later promotion still replays the WAL that it has.
func (a *Archiver) StartInterruptingRestores(ctx context.Context) (stop func()) {
	return startPolling(ctx, func() { interruptRestoreCommand(a.findInterruptibleRestore(), timelines.InterruptSignal) })
}

// startPolling calls poll periodically. No call is running once stop has returned.
func startPolling(ctx context.Context, poll func()) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var poller sync.WaitGroup
	poller.Go(func() {
		for osproc.Sleep(ctx, restorePollInterval) == nil {
			poll()
		}
	})
	return func() {
		cancel()
		poller.Wait()
	}
}

// interruptIdleRestoreLocked interrupts a command that has been idle for timeout. The caller holds restoreWatch.mu.
func (a *Archiver) interruptIdleRestoreLocked(timeout time.Duration) {
	w := &a.restoreWatch
	command := a.findInterruptibleRestore()
	if command.PID != w.command.PID || command.Transferred >= w.command.Transferred+pgproc.MinProgressRate {
		w.command = command
		w.progressAt = time.Now()
	}
	if command.PID == 0 || time.Since(w.progressAt) < timeout {
		return
	}
	interruptRestoreCommand(command, timelines.BypassSignal)
	a.log.Warn("interrupted restore_command because it hangs; bypassing the WAL archive", "idle", timeout)
	w.command = pgproc.RecoveryCommand{}
	if command.CommandLine != w.hungRequest { // The server has found the previous file, in pg_wal if not in the archive.
		w.hungRequest = command.CommandLine
		w.hangs = 0
	}
	w.hangs++
}

// findInterruptibleRestore returns the running restore_command if it may be interrupted, and otherwise the zero value.
func (a *Archiver) findInterruptibleRestore() pgproc.RecoveryCommand {
	if !a.conf.ArchiveAccess().HidesHistoryFiles() || !fsutil.Exists(a.dir.Join("standby.signal")) {
		return pgproc.RecoveryCommand{}
	}
	postmaster, err := a.dir.PostmasterPID()
	if err != nil {
		return pgproc.RecoveryCommand{}
	}
	return pgproc.FindRecoveryCommand(postmaster, archivefilter.Script)
}

// interruptRestoreCommand aborts a running restore_command. It signals the wrapper script (archivefilter.Script), which
// then tells the server that the file is missing, and kills the user's command. The script installs its signal handlers
// before it starts any process.
func interruptRestoreCommand(command pgproc.RecoveryCommand, signal syscall.Signal) {
	if len(command.Descendants) == 0 || osproc.Kill(command.PID, signal) != nil {
		return
	}
	for _, pid := range command.Descendants {
		_ = osproc.Kill(pid, syscall.SIGKILL) // It may have exited.
	}
}
