package local

import (
	"context"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/op"
	"github.com/pgregent/pgregent/postgres/wal"
)

const walTransferPollInterval = 20 * time.Millisecond

// ReadWAL implements postgres.WALTransferer. It fails unless the range lies inside one segment.
func (s *Server) ReadWAL(ctx context.Context, from wal.Position, to wal.LSN) (_ []byte, err error) {
	defer op.WrapError(&err, "read WAL")
	type result struct {
		data []byte
		err  error
	}
	read, finished := op.RunOrAbandon(ctx, func() (r result) {
		if r.err = s.checkWALIsServable(ctx, from.Timeline, to); r.err == nil {
			r.data, r.err = s.wal.ReadRange(from, to)
		}
		return r
	})
	if !finished {
		return nil, context.Cause(ctx)
	}
	return read.data, read.err
}

// checkWALIsServable returns an error unless the server is stopped, or is a standby that has the WAL up to the given
// position.
func (s *Server) checkWALIsServable(ctx context.Context, timeline wal.Timeline, to wal.LSN) error {
	err := s.dir.CheckStopped()
	if err == nil {
		return nil
	}
	st := s.Observe(ctx)
	isStandby := st.Responding && st.Role == postgres.RoleReplica
	hasWAL := st.Timeline == timeline && st.Position().LSN >= to
	if isStandby && hasWAL {
		return nil
	}
	return err
}

// AppendWAL implements postgres.WALTransferer. It writes to the segment file in pg_wal, where a standby looks for WAL
// after streaming has failed.
func (s *Server) AppendWAL(ctx context.Context, from wal.Position, to wal.LSN, data []byte) (err error) {
	defer op.WrapError(&err, "append WAL")
	st := s.Observe(ctx)
	for st.Streaming { // The WAL receiver may not have noticed the crash yet, and may still write.
		if err := op.Sleep(ctx, walTransferPollInterval); err != nil {
			return fmt.Errorf("the server is still streaming: %w", err)
		}
		st = s.Observe(ctx)
	}
	if !st.Responding || st.Role != postgres.RoleReplica || st.Timeline != from.Timeline {
		return fmt.Errorf("the server is not a running standby on timeline %d", from.Timeline)
	}
	if err := s.wal.AppendRange(from, to, st.Position().LSN, data); err != nil {
		return err
	}
	for st.Position().LSN < to { // Only replay makes the appended WAL count toward the position.
		// A reload ends the startup process's wait of wal_retrieve_retry_interval. It has no effect if it arrives during
		// an attempt to connect, so it is repeated.
		if err := s.Reload(ctx); err != nil {
			return err
		}
		if err := op.Sleep(ctx, walTransferPollInterval); err != nil {
			return fmt.Errorf("WAL replay has not reached %v: %w", to, err)
		}
		st = s.Observe(ctx)
	}
	return nil
}
