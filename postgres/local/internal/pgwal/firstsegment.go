package pgwal

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"

	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/wal"
)

// CompleteFirstSegments makes sure that the first segment of each timeline after the last checkpoint begins with its
// ancestor's WAL (hazard B17). Recovery reads only the newest timeline's file of a segment. c is the pg_control of the
// stopped server.
//
// Safety: no written page changes, and nothing at or after a switch point is copied. The source is the file that recovery
// would read if the newer one did not exist.
func (w *Files) CompleteFirstSegments(c datadir.Control) error {
	have, err := w.dir.ListWALSegments(c.SegmentSize)
	if err != nil {
		return err
	}
	for _, t := range slices.Sorted(maps.Keys(have)) { // An ancestor is completed before it is copied.
		if t <= c.Checkpoint.Timeline {
			continue
		}
		h, err := datadir.ReadTimelineHistory(w.dir.Path, t)
		if err != nil || len(h.Switches) == 0 {
			continue // Recovery cannot follow this timeline.
		}
		end := h.Switches[len(h.Switches)-1].LSN
		segment := uint64(end) / c.SegmentSize
		start := wal.LSN(segment * c.SegmentSize)
		for _, ancestor := range slices.Backward(h.Switches) {
			end = min(end, ancestor.LSN)
			if !have[t][segment] || !have[ancestor.Timeline][segment] {
				continue
			}
			to, from := wal.SegmentName(t, start, c.SegmentSize), wal.SegmentName(ancestor.Timeline, start, c.SegmentSize)
			if err := w.copyUnwrittenPages(to, from, start, end); err != nil {
				return fmt.Errorf("complete WAL segment %s from %s: %w", to, from, err)
			}
			break
		}
	}
	return nil
}

// copyUnwrittenPages copies the pages before end that only the segment file from has. Both files begin at start.
func (w *Files) copyUnwrittenPages(to, from string, start, end wal.LSN) (err error) {
	file, err := os.OpenFile(w.dir.WALFile(to), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	header := make([]byte, datadir.PageHeaderSize)
	copied := 0
	for at := start; at < end; at += datadir.PageSize {
		offset := int64(at - start)
		// Unreadable files are left for PostgreSQL to report, if it needs them.
		if _, err := file.ReadAt(header, offset); err != nil || isWrittenPage(header, at) {
			continue
		}
		page, err := fsutil.ReadAt(w.dir.WALFile(from), offset, datadir.PageSize)
		if err != nil || !isWrittenPage(page, at) {
			continue
		}
		if copied == 0 {
			if err := w.dir.CheckStopped(); err != nil {
				return err
			}
		}
		clear(page[min(end-at, datadir.PageSize):])
		if _, err := file.WriteAt(page, offset); err != nil {
			return err
		}
		copied++
	}
	if copied == 0 {
		return nil
	}
	w.log.Info("completed the first WAL segment of a timeline", "segment", to, "source", from, "pages", copied)
	return file.Sync()
}
