package timelines

import (
	"os"
	"strings"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/wal"
)

func historyPath(dir *datadir.Dir, tl wal.Timeline) string {
	return dir.WALFile(tl.HistoryFileName())
}

// LatestInControl returns the latest timeline that pg_control knows.
func LatestInControl(c datadir.Control) wal.Timeline {
	return max(c.Checkpoint.Timeline, c.MinRecovery.Timeline)
}

// LatestInWALDir returns the timeline that PostgreSQL takes for the latest when it searches pg_wal from tl on.
func LatestInWALDir(dir *datadir.Dir, tl wal.Timeline) wal.Timeline {
	for fsutil.Exists(historyPath(dir, tl+1)) {
		tl++
	}
	return tl
}

// SkipTimelineNumber makes the next promotion skip a timeline number.
func SkipTimelineNumber(dir *datadir.Dir, tl wal.Timeline) error {
	_, err := atomicfile.WriteIfChanged(historyPath(dir, tl), []byte(wal.SkippedTimelineHistory), dir.FileMode())
	return err
}

// IsSkipped reports whether the history file of a timeline in pg_wal is a placeholder.
func IsSkipped(dir *datadir.Dir, tl wal.Timeline) bool {
	content, _ := os.ReadFile(historyPath(dir, tl))
	return string(content) == wal.SkippedTimelineHistory
}

// QueueHistoryFile asks PostgreSQL to archive the history file of a timeline. Its archiver takes history files first and in
// order, so no WAL of a later timeline reaches the archive before this file.
func QueueHistoryFile(dir *datadir.Dir, tl wal.Timeline) error {
	return os.WriteFile(readyPath(dir, tl), nil, dir.FileMode())
}

func readyPath(dir *datadir.Dir, tl wal.Timeline) string {
	return dir.Join("pg_wal", "archive_status", tl.HistoryFileName()+".ready")
}

// InstallLeaderHistory writes the history files that lead from the server's timeline to that of leader, and replaces
// any others with those numbers. With archive set, it asks PostgreSQL to archive them, as a WAL receiver does if
// archive_mode is always.
func InstallLeaderHistory(dir *datadir.Dir, leader wal.HistoryFile, archive bool) error {
	if leader.Timeline == 0 {
		return nil
	}
	c, err := datadir.ReadFullControl(dir.Path)
	if err != nil {
		return err
	}
	// An aborted promotion may have left placeholder history files (see SkipTimelineNumber). Remove them, or PostgreSQL
	// would take one for the latest timeline and not follow the leader's.
	if err := removeHistoryFilesAbove(dir, max(leader.Timeline, LatestInControl(c)), isPlaceholder); err != nil {
		return err
	}
	contents := AncestorHistoryFiles(leader)
	if err := writeMissingHistoryFiles(dir, contents, LatestInControl(c)); err != nil {
		return err
	}
	// In descending order, a running server sees none of the new files until all exist.
	for tl := leader.Timeline; tl > LatestInControl(c); tl-- {
		content, isAncestor := contents[tl]
		if !isAncestor {
			content = wal.SkippedTimelineHistory
		}
		changed, err := atomicfile.WriteIfChanged(historyPath(dir, tl), []byte(content), dir.FileMode())
		if needsArchiving := archive && isAncestor; changed && needsArchiving {
			err = QueueHistoryFile(dir, tl)
		} else if changed && err == nil {
			err = atomicfile.Remove(readyPath(dir, tl)) // An aborted promotion may have queued a placeholder.
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// writeMissingHistoryFiles writes the history files up to timeline last that pg_wal lacks, as it does in a restored backup. A
// promotion would otherwise create a history without ancestors.
func writeMissingHistoryFiles(dir *datadir.Dir, contents map[wal.Timeline]string, last wal.Timeline) error {
	for tl, content := range contents {
		if isNeeded := tl <= last && content != ""; !isNeeded || fsutil.Exists(historyPath(dir, tl)) {
			continue
		}
		if _, err := atomicfile.WriteIfChanged(historyPath(dir, tl), []byte(content), dir.FileMode()); err != nil {
			return err
		}
	}
	return nil
}

// AncestorHistoryFiles returns the content of the history file of every timeline in f. PostgreSQL creates each by
// appending an entry to that of the parent.
func AncestorHistoryFiles(f wal.HistoryFile) map[wal.Timeline]string {
	contents := map[wal.Timeline]string{f.Timeline: f.Content}
	offset, previousEntryEnd := 0, 0
	for line := range strings.Lines(f.Content) {
		offset += len(line)
		number, _, _ := strings.Cut(line, "\t")
		if tl, err := wal.ParseTimeline(number); err == nil {
			contents[tl] = f.Content[:previousEntryEnd]
			previousEntryEnd = offset
		}
	}
	return contents
}

// RemoveStaleHistoryFiles removes what an aborted promotion has left in the pg_wal of a stopped server. PostgreSQL
// refuses to start if its newest history file is a placeholder.
//
// With filtered set, it also removes the history files above leader that have neither a promotion ID nor local WAL.
// PostgreSQL keeps every history file that it has read from the archive, so they may be strays from before the filter
// was installed.
func RemoveStaleHistoryFiles(dir *datadir.Dir, c datadir.Control, leader wal.Timeline, filtered bool) error {
	if err := LabelNextPromotion(dir, c.Checkpoint.Timeline, ""); err != nil {
		return err
	}
	segments, err := dir.ListWALSegments(c.SegmentSize)
	if err != nil {
		return err
	}
	return removeHistoryFilesAbove(dir, max(leader, LatestInControl(c)), func(f wal.HistoryFile) bool {
		isForeign := len(segments[f.Timeline]) == 0 && !hasPromotionID(f)
		mayBeStray := filtered && isForeign
		return mayBeStray || isPlaceholder(f)
	})
}

func isPlaceholder(f wal.HistoryFile) bool { return f.Content == wal.SkippedTimelineHistory }

// removeHistoryFilesAbove removes the history files of the timelines after keep, newest first, for as long as they are
// unwanted.
func removeHistoryFilesAbove(dir *datadir.Dir, keep wal.Timeline, unwanted func(wal.HistoryFile) bool) error {
	for tl := LatestInWALDir(dir, keep); tl > keep; tl-- {
		content, err := os.ReadFile(historyPath(dir, tl))
		if err != nil || !unwanted(wal.HistoryFile{Timeline: tl, Content: string(content)}) {
			return err
		}
		if err := atomicfile.Remove(historyPath(dir, tl)); err != nil {
			return err
		}
	}
	return nil
}

// At returns the timeline that has written the byte at lsn.
func At(h wal.History, lsn wal.LSN) wal.Timeline {
	for _, s := range h.Switches {
		if lsn < s.LSN {
			return s.Timeline
		}
	}
	return h.Tip
}
