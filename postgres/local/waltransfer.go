package local

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"time"

	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgwal"
	"github.com/pgregent/pgregent/postgres/local/internal/timelines"
	"github.com/pgregent/pgregent/postgres/wal"
)

const walTransferPollInterval = 20 * time.Millisecond

// ReadWAL implements postgres.WALTransferer. The result is the page before from, which the standby must already have, the
// range itself, and the history file of the timeline.
func (s *Server) ReadWAL(ctx context.Context, from wal.Position, to wal.LSN) (_ []byte, err error) {
	defer fsutil.WrapError(&err, "read WAL")
	return fsutil.TryOrAbandon(ctx, func() ([]byte, error) {
		if err := cmp.Or(checkTransferRange(from.LSN, to), s.checkWALIsServable(ctx, from.Timeline, to)); err != nil {
			return nil, err
		}
		history, _ := os.ReadFile(s.dir.WALFile(from.Timeline.HistoryFileName())) // Timeline 1 has none.
		_, segments, err := s.walAlong(wal.HistoryFile{Timeline: from.Timeline, Content: string(history)})
		if err != nil {
			return nil, err
		}
		data, err := segments.Read(from.LSN-datadir.PageSize, to)
		return append(data, history...), err
	})
}

func checkTransferRange(from, to wal.LSN) error {
	if from < datadir.PageSize || to <= from || to-from > wal.MaxTransfer {
		return fmt.Errorf("invalid range for a WAL transfer: from %v to %v", from, to)
	}
	return nil
}

// walAlong returns the history in a file, and the local WAL along it.
func (s *Server) walAlong(f wal.HistoryFile) (wal.History, pgwal.Segments, error) {
	h, err := wal.ParseHistory(f.Timeline, []byte(f.Content))
	segments, controlErr := s.wal.Along(h)
	return h, segments, cmp.Or(err, controlErr)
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

// AppendWAL implements postgres.WALTransferer. It writes to the files in pg_wal, where a standby looks for WAL and for new
// timelines after streaming has failed.
func (s *Server) AppendWAL(ctx context.Context, from wal.Position, to wal.LSN, data []byte) (err error) {
	defer fsutil.WrapError(&err, "append WAL")
	st := s.Observe(ctx)
	for st.Streaming { // The WAL receiver may not have noticed the crash yet, and may still write.
		if err := osproc.Sleep(ctx, walTransferPollInterval); err != nil {
			return fmt.Errorf("the server is still streaming: %w", err)
		}
		st = s.Observe(ctx)
	}
	segments, err := s.writeWAL(st, from, to, data)
	if err != nil {
		return err
	}
	for {
		if isPending, err := segments.HasRecord(st.Replayed, to); err != nil {
			return err
		} else if !isPending {
			break
		}
		// A reload ends the startup process's wait of wal_retrieve_retry_interval. It has no effect if it arrives during
		// an attempt to connect, so it is repeated.
		if err := cmp.Or(s.Reload(ctx), osproc.Sleep(ctx, walTransferPollInterval)); err != nil {
			return fmt.Errorf("WAL replay has not reached %v: %w", to, err)
		}
		if next := s.Observe(ctx); next.Responding {
			st = next
		}
	}
	s.appended.Store(&appendedWAL{serverRunID{st.PostmasterStart, st.Role, st.Timeline}, to})
	return nil
}

// appendedWAL is the end of the WAL that AppendWAL has written. It counts as received, because PostgreSQL knows only the end
// of the last complete record. Every such record has been replayed by then, so a promotion cannot miss one.
type appendedWAL struct {
	run serverRunID
	end wal.LSN
}

// writeWAL adds the result of ReadWAL to the files of the standby whose status is st, and returns the extended WAL.
func (s *Server) writeWAL(st postgres.Status, from wal.Position, to wal.LSN, data []byte) (none pgwal.Segments, err error) {
	start := from.LSN - datadir.PageSize
	if err := checkTransferRange(from.LSN, to); err != nil || wal.LSN(len(data)) < to-start {
		return none, cmp.Or(err, fmt.Errorf("received only %d bytes for the WAL from %v to %v", len(data), start, to))
	}
	file := wal.HistoryFile{Timeline: from.Timeline, Content: string(data[to-start:])}
	history, _, err := s.walAlong(file)
	if err != nil {
		return none, err
	}
	if _, on := history.StartLSN(st.Timeline); !on || !st.Responding || st.Role != postgres.RoleReplica {
		return none, fmt.Errorf("the server is not a running standby in the history of timeline %d", from.Timeline)
	}
	// The standby may have the first pages of a record beyond the end of its timeline. It learns of a later timeline only
	// together with the first WAL of it.
	have, ancestors := min(st.Position().LSN, to), timelines.AncestorHistoryFiles(file)
	for _, sw := range history.Switches {
		if sw.Timeline == st.Timeline {
			have = min(have, sw.LSN)
		}
		if sw.LSN >= to && sw.Timeline < file.Timeline {
			file = wal.HistoryFile{Timeline: sw.Timeline, Content: ancestors[sw.Timeline]}
		}
	}
	if have < from.LSN || have < min(st.Replayed, to) {
		return none, fmt.Errorf("the local WAL ends at %v, before %v or after the end of its timeline", st.Position(), from.LSN)
	}
	_, own, ownErr := s.walAlong(wal.HistoryFile{Timeline: st.Timeline, Content: ancestors[st.Timeline]})
	_, extended, err := s.walAlong(file)
	if err = cmp.Or(ownErr, err); err == nil {
		err = extended.Append(own, start, have, data[:to-start])
	}
	if err == nil && file.Timeline > st.Timeline {
		conf := s.conf.LastApplied()
		err = timelines.InstallLeaderHistory(s.dir, file, conf != nil && conf.Parameters["archive_mode"] == "always")
	}
	// The sender has probably archived none of these. A duplicate could block archiving unless restore_command can recognize it.
	for tl := st.Timeline + 1; tl <= file.Timeline && s.conf.ArchiveAccess().RestoreCommand != ""; tl++ {
		err = cmp.Or(err, timelines.QueueHistoryFile(s.dir, tl))
	}
	return extended, err
}
