package pgwal

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/timelines"
	"github.com/pgregent/pgregent/postgres/wal"
)

// CompleteFirstSegments makes sure that the first segment of each timeline after the last checkpoint begins with its
// ancestor's WAL (hazard B17). Recovery reads only the newest timeline's file of a segment. c is the pg_control of the
// stopped server.
//
// Safety: nothing at or after a switch point is copied. An unwritten page comes from the file that recovery would read if the
// newer one did not exist. A written page receives only records whose checksums are valid.
func (w *Files) CompleteFirstSegments(ctx context.Context, c datadir.Control) error {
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
		isNearest := true
		for _, ancestor := range slices.Backward(h.Switches) {
			end = min(end, ancestor.LSN)
			if !have[t][segment] || !have[ancestor.Timeline][segment] {
				continue
			}
			to, from := t.SegmentName(start, c.SegmentSize), ancestor.Timeline.SegmentName(start, c.SegmentSize)
			if isNearest {
				isNearest = false
				if err := w.copyUnwrittenPages(to, from, start, end); err != nil {
					return fmt.Errorf("complete WAL segment %s from %s: %w", to, from, err)
				}
			}
			firstNeeded := max(c.Redo, h.BranchPoint(ancestor.Timeline).LSN)
			verify := func() (wal.LSN, error) {
				return w.scanToEnd(ctx, c, ancestor.Timeline, firstNeeded, have[ancestor.Timeline])
			}
			if err := w.repairTornPages(to, from, start, max(start, firstNeeded), end, verify); err != nil {
				return fmt.Errorf("repair WAL segment %s from %s: %w", to, from, err)
			}
		}
	}
	return ctx.Err()
}

// KeepFirstSegments makes sure that the first segment of each timeline has a file under that timeline's name after a promotion.
// A WAL sender reads the end of the parent timeline from that file, even if a later timeline begins in the same segment. The
// standby may have got only the later file. PostgreSQL would also rename its last segment to .partial, unless that has an
// archive status. The archive needs no incomplete segment, and ArchiveInheritedWAL disregards the status.
func (w *Files) KeepFirstSegments(c datadir.Control) error {
	h, size := c.TimelineHistory, wal.LSN(c.SegmentSize)
	if c.ReceivedHistory.Tip > h.Tip {
		h = c.ReceivedHistory
	}
	timeline, end := h.Tip, wal.LSN(0)
	for _, parent := range slices.Backward(h.Switches) {
		name, newest := timeline.SegmentName(parent.LSN, c.SegmentSize), Segments{w.dir, h, size}.path(parent.LSN)
		if !fsutil.Exists(newest) {
			break
		}
		if !fsutil.Exists(w.dir.WALFile(name)) {
			data, err := fsutil.ReadAt(newest, 0, int(size))
			if err != nil {
				return err
			}
			clear(data[end%size:])
			if err := atomicfile.Write(w.dir.WALFile(name), data, w.dir.FileMode()); err != nil {
				return err
			}
		}
		if status := w.dir.Join("pg_wal", "archive_status", name); !fsutil.Exists(status + ".ready") {
			if err := os.WriteFile(status+".done", nil, w.dir.FileMode()); err != nil {
				return err
			}
		}
		timeline, end = parent.Timeline, parent.LSN
	}
	return nil
}

// repairTornPages copies the WAL between start and end if the two files of the segment differ there. A power loss can tear a
// page of either file, so it copies nothing beyond the result of verify, which is the end of the valid records in from.
func (w *Files) repairTornPages(to, from string, segment, start, end wal.LSN, verify func() (wal.LSN, error)) error {
	if start >= end {
		return nil
	}
	copied, toErr := fsutil.ReadAt(w.dir.WALFile(to), int64(start-segment), int(end-start))
	original, fromErr := fsutil.ReadAt(w.dir.WALFile(from), int64(start-segment), int(end-start))
	if isComparable := toErr == nil && fromErr == nil; !isComparable || bytes.Equal(copied, original) {
		return nil
	}
	validEnd, err := verify()
	if err != nil {
		w.log.Warn("cannot verify the first WAL segment of a timeline", "segment", to, "source", from, "error", err)
		return nil // The newer file may be the intact one.
	}
	valid := original[:min(end, max(start, validEnd))-start]
	if bytes.HasPrefix(copied, valid) {
		return nil
	}
	if err := w.dir.CheckStopped(); err != nil {
		return err
	}
	w.log.Info("repairing the first WAL segment of a timeline", "segment", to, "source", from)
	file, err := os.OpenFile(w.dir.WALFile(to), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = file.WriteAt(valid, int64(start-segment))
	return errors.Join(err, file.Sync(), file.Close())
}

// RemoveEmptyTimelines removes the files of the newest timelines after leader that have no WAL of their own. Recovery targets
// the newest history file, and does not stream from a server on an earlier timeline. c is the pg_control of the stopped server.
//
// Safety: a standby streams a timeline only after it has replayed the parent to the switch point, so a copy that ends before
// that point contains nothing that the parent's files lack. Neither does one without records, if the parent's files reach that point.
func (w *Files) RemoveEmptyTimelines(ctx context.Context, c datadir.Control, leader wal.Timeline) error {
	keep := max(leader, timelines.LatestInControl(c))
	for t := timelines.LatestInWALDir(w.dir, keep); t > keep; t-- {
		have, err := w.dir.ListWALSegments(c.SegmentSize)
		if err != nil {
			return err
		}
		var names []string
		if len(have[t]) > 0 {
			h, _ := datadir.ReadTimelineHistory(w.dir.Path, t)
			fork := h.BranchPoint(t).LSN
			endsAtSwitch := func() bool {
				end, err := w.FindEndFromControl(ctx, c)
				return err == nil && end == h.BranchPoint(t)
			}
			if isEmpty := len(have[t]) == 1 && (w.endsBeforeSwitch(t, fork, c.SegmentSize) || endsAtSwitch()); !isEmpty {
				return nil
			}
			names = append(names, t.SegmentName(fork, c.SegmentSize))
		}
		if err := w.dir.CheckStopped(); err != nil {
			return err
		}
		w.log.Info("removing a timeline that has no WAL", "timeline", t)
		for _, name := range append(names, t.HistoryFileName()) { // The next start can finish an interrupted removal.
			if err := atomicfile.Remove(w.dir.WALFile(name)); err != nil {
				return err
			}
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
	header, err := fsutil.ReadAt(w.dir.WALFile(t.SegmentName(start, segmentSize)), int64(page-start), datadir.PageHeaderSize)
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
