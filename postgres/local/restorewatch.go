package local

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/postgres/local/internal/op"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
)

const (
	restorePollInterval = 500 * time.Millisecond
	// restoreIdleAfter is how long a recovery command must transfer almost nothing before it is reported as idle.
	restoreIdleAfter = 3 * time.Second
)

// watchRecoveryCommand maintains postgres.Status.RecoveryCommandIdle until ctx ends.
//
// It does not terminate the command: the startup process treats a command that dies from a signal as a fatal error, and
// would run it again after the restart.
func (s *Server) watchRecoveryCommand(ctx context.Context, postmaster int) {
	defer s.recoveryCommandIdle.Store(false)
	var command int
	var transferred uint64
	var since time.Time
	for op.Sleep(ctx, restorePollInterval) == nil {
		current, total := pgproc.FindRecoveryCommand(postmaster)
		if current != command || total >= transferred+pgproc.MinProgressRate {
			command = current
			transferred = total
			since = time.Now()
		}
		s.recoveryCommandIdle.Store(command != 0 && time.Since(since) >= restoreIdleAfter)
	}
}
