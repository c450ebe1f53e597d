package local

import (
	"context"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/internal/osproc"
	"github.com/pgregent/pgregent/postgres/local/internal/op"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
	"github.com/pgregent/pgregent/postgres/local/internal/timelines"
)

const (
	restorePollInterval = 500 * time.Millisecond
	// restoreIdleAfter is how long a restore_command must transfer almost nothing before it counts as hung.
	restoreIdleAfter = 5 * time.Second
)

// startWatchingRestoreCommand lets a promotion go on without the archive if restore_command hangs, until stop is called.
//
// Safety: elections compare only the WAL that members have in pg_wal, so no guarantee depends on the archive. A backup
// that is being restored and a standby cluster without a host have their WAL nowhere else, so they keep waiting.
func (s *Server) startWatchingRestoreCommand(ctx context.Context, postmaster int) (stop func()) {
	if access := s.conf.Archive(); access.RestoreCommand == "" || access.Followed {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() { s.killHungRestoreCommand(ctx, postmaster) })
	return func() {
		cancel()
		watcher.Wait()
	}
}

func (s *Server) killHungRestoreCommand(ctx context.Context, postmaster int) {
	marker := s.dir.WALFile(timelines.AbandonedMarker)
	defer os.Remove(marker)
	var last pgproc.RecoveryCommand
	var progressAt time.Time
	for op.Sleep(ctx, restorePollInterval) == nil {
		command := pgproc.FindRecoveryCommand(postmaster, timelines.FilterScript)
		if command.PID != last.PID || command.Transferred >= last.Transferred+pgproc.MinProgressRate {
			last = command
			progressAt = time.Now()
		}
		if command.PID == 0 || time.Since(progressAt) < restoreIdleAfter {
			continue
		}
		// The marker makes the filter report a missing file instead of the signal, which would be fatal for the server.
		if err := os.WriteFile(marker, nil, s.dir.FileMode()); err != nil {
			continue
		}
		s.log.WarnContext(ctx, "restore_command hangs; promoting without the WAL archive", "idle", restoreIdleAfter)
		for _, pid := range command.Descendants {
			_ = osproc.Kill(pid, syscall.SIGKILL) // It may have exited.
		}
	}
}
