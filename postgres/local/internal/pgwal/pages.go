package pgwal

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/wal"
)

// ErrPagesAhead reports data files with changes that the WAL lacks. Neither replay nor pg_rewind removes them, and they
// become visible when another transaction commits under the same ID.
var ErrPagesAhead = errors.New("the data files are newer than the WAL, so pg_wal was rolled back or has lost writes")

// IsCrashedPrimary reports whether c belongs to a primary that was not shut down. Only its recovery accepts any end of
// the WAL. For a standby, a backup or a clean shutdown, PostgreSQL knows the position that recovery must reach.
func IsCrashedPrimary(c datadir.Control) bool {
	switch c.State {
	case postgres.ControlInProduction, postgres.ControlShuttingDown, postgres.ControlInCrashRecovery:
		return !c.BackupLabel && !c.Restore.Prepared
	}
	return false
}

// CheckPagesNotAheadOfWAL returns ErrPagesAhead if a crashed primary has a page that is newer than its WAL. leader is the
// history of the server that it is about to follow, or the zero History.
//
// PostgreSQL flushes WAL before it writes a page, so such a page exists only if flushed WAL has disappeared. The data
// files are therefore read only if the WAL ends before the position that RecordFlushPosition saved, or before the point up to
// which the leader has received it.
func (w *Files) CheckPagesNotAheadOfWAL(ctx context.Context, c datadir.Control, leader wal.History) error {
	if !IsCrashedPrimary(c) {
		return nil
	}
	flushed := w.loadFlushPosition()
	timeline := max(flushed.Timeline, c.Checkpoint.Timeline)
	for _, s := range leader.Switches {
		if sent := (wal.Position{Timeline: s.Timeline, LSN: s.LSN}); s.Timeline == timeline && sent.Compare(flushed) > 0 {
			flushed = sent
		}
	}
	if flushed.Compare(c.Checkpoint) <= 0 || w.hasWALUpTo(flushed, c.SegmentSize) {
		return nil
	}
	end, err := w.FindEndFromControl(ctx, c)
	if err != nil {
		return fmt.Errorf("compare the data files with the WAL: %w", err)
	}
	if end.Compare(flushed) >= 0 {
		return nil
	}
	w.log.WarnContext(ctx, "WAL ends before a position that was flushed; scanning the data files for newer pages",
		"end", end.String(), "flushed", flushed.String())
	// The position may come from the leader's history. Save it, so that a later start without a leader also scans the
	// data files.
	if err := w.saveFlushPosition(flushed); err != nil {
		return err
	}
	if err := w.checkNoPageBeyond(ctx, c, end.LSN); err != nil {
		return err
	}
	return w.saveFlushPosition(end)
}

// hasWALUpTo reports whether pg_wal has records up to the position, judging only by the WAL page that contains it or ends
// at it. This spares an ordinary start a run of pg_waldump. The result is false for the unused rest of a segment after
// a WAL switch.
func (w *Files) hasWALUpTo(at wal.Position, segmentSize uint64) bool {
	const remainingLengthOffset = 16 // XLogPageHeaderData.xlp_rem_len
	start := (at.LSN - 1) / datadir.PageSize * datadir.PageSize
	offset := int64(uint64(start) % segmentSize)
	page, err := fsutil.ReadAt(w.dir.WALFile(at.Timeline.SegmentName(start, segmentSize)), offset, datadir.PageSize)
	if err != nil || !isWrittenPage(page, start) {
		return false
	}
	alignedLength := func(field wal.LSN) wal.LSN { return (wal.LSN(binary.NativeEndian.Uint32(page[field:])) + 7) &^ 7 }
	next := datadir.HeaderSizeOfPage(start, wal.LSN(segmentSize))
	// Each record begins with its length, and a primary pads its last page with zeros.
	for next += alignedLength(remainingLengthOffset); start+next < at.LSN; next += alignedLength(next) {
		if alignedLength(next) == 0 {
			return false
		}
	}
	return true
}

// checkNoPageBeyond returns ErrPagesAhead if a page has an LSN beyond end. It begins with the files that were modified last,
// where such a page is most likely.
func (w *Files) checkNoPageBeyond(ctx context.Context, c datadir.Control, end wal.LSN) error {
	type file struct {
		path     string
		modified time.Time
	}
	var all []file
	skip := func(path string) bool { return !datadir.MayHoldRelations(path) }
	err := w.dir.WalkFiles(skip, func(dir string, files []fs.FileInfo) error {
		if _, ok := datadir.ParseDatabaseDir(dir, c); !ok {
			return nil
		}
		for _, f := range files {
			if r, _ := w.dir.ParseRelationFile(dir, f.Name()); r.Logged {
				all = append(all, file{filepath.Join(dir, f.Name()), f.ModTime()})
			}
		}
		return ctx.Err()
	})
	if err != nil {
		return err
	}
	slices.SortStableFunc(all, func(a, b file) int { return b.modified.Compare(a.modified) })
	for _, f := range all {
		lsn, err := datadir.FindPageLSN(ctx, w.dir.Join(f.path), 0, func(lsn wal.LSN) bool { return lsn > end })
		if err != nil {
			return err
		}
		if lsn != 0 {
			return fmt.Errorf("%w: %s has a page at %s, and the WAL ends at %s; if there is no leader to reinitialize this "+
				"member from, restore the WAL or a backup, or delete %s to start with corrupt data",
				ErrPagesAhead, f.path, lsn, end, w.flushPositionPath())
		}
	}
	return nil
}
