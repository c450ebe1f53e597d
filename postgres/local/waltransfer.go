package local

import (
	"context"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/op"
	"github.com/pgregent/pgregent/postgres/wal"
)

// ReadWAL implements postgres.WALTransferer.
func (s *Server) ReadWAL(_ context.Context, from wal.Position, to wal.LSN) (_ []byte, err error) {
	defer op.WrapError(&err, "read WAL")
	return s.wal.ReadRange(from, to)
}

// AppendWAL implements postgres.WALTransferer. It writes to the segment files in pg_wal, where a standby looks for WAL
// after streaming has failed. It fails if one of the files does not exist yet.
func (s *Server) AppendWAL(ctx context.Context, from wal.Position, to wal.LSN, data []byte) (err error) {
	defer op.WrapError(&err, "append WAL")
	st := s.Observe(ctx)
	if !st.Responding || st.Role != postgres.RoleReplica || st.Timeline != from.Timeline {
		return fmt.Errorf("the server is not a running standby on timeline %d", from.Timeline)
	}
	if err := s.wal.AppendRange(from, to, st.Position().LSN, data); err != nil {
		return err
	}
	for st.Replayed < to {
		// A reload ends the startup process's wait of wal_retrieve_retry_interval. It has no effect if it arrives during
		// an attempt to connect, so it is repeated.
		if err := s.Reload(ctx); err != nil {
			return err
		}
		if err := op.Sleep(ctx, 20*time.Millisecond); err != nil {
			return fmt.Errorf("replay has not reached %v: %w", to, err)
		}
		st = s.Observe(ctx)
	}
	return nil
}
