package local

import (
	"context"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
)

// AwaitExit implements postgres.ExitWatcher.
func (s *Server) AwaitExit(ctx context.Context, seen postgres.Status) (err error) {
	defer fsutil.WrapError(&err, "watch processes")
	pids := []int{seen.BackendPID}
	if seen.ReceiverPID != 0 {
		pids = append(pids, seen.ReceiverPID)
	}
	for _, w := range seen.Walsenders {
		pids = append(pids, w.PID)
	}
	postmaster, err := pgproc.ReadPIDFile(s.cfg.DataDir)
	if err != nil {
		return err
	}
	return pgproc.AwaitExit(ctx, postmaster.PID, pids)
}
