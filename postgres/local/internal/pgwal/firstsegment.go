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

// endsBeforeSwitch reports whether the first segment of timeline t is empty, or its copy of the parent's WAL stops short of the
// switch point. The WAL then ends on an ancestor.
func (w *Files) endsBeforeSwitch(t wal.Timeline, at wal.LSN, segmentSize uint64) bool {
	start := at - at%wal.LSN(segmentSize)
	last := max(start, at-1)
	page := last - last%datadir.PageSize
	header, err := fsutil.ReadAt(w.dir.WALFile(wal.SegmentName(t, start, segmentSize)), int64(page-start), datadir.PageHeaderSize)
	return err == nil && !isWrittenPage(header, page)
}

// copyUnwrittenPages copies the pages before end that only the segment file from has. Both files begin at start.
func (w *Files) copyUnwrittenPages(to, from string, start, end wal.LSN) (err error) {
	// Unreadable files are left for PostgreSQL to report, if it needs them.
	var unwritten []wal.LSN
	for at := start; at < end; at += datadir.PageSize {
		if header, err := fsutil.ReadAt(w.dir.WALFile(to), int64(at-start), datadir.PageHeaderSize); err != nil || isWrittenPage(header, at) {
			continue
		}
		if header, err := fsutil.ReadAt(w.dir.WALFile(from), int64(at-start), datadir.PageHeaderSize); err == nil && isWrittenPage(header, at) {
			unwritten = append(unwritten, at)
		}
	}
	if len(unwritten) == 0 {
		return nil
	}
	if err := w.dir.CheckStopped(); err != nil {
		return err
	}
	w.log.Info("completing the first WAL segment of a timeline", "segment", to, "source", from, "pages", len(unwritten))
	file, err := os.OpenFile(w.dir.WALFile(to), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	for _, at := range unwritten {
		page, err := fsutil.ReadAt(w.dir.WALFile(from), int64(at-start), datadir.PageSize)
		if err != nil {
			return err
		}
		clear(page[min(end-at, datadir.PageSize):])
		if _, err := file.WriteAt(page, int64(at-start)); err != nil {
			return err
		}
	}
	return file.Sync()
}
