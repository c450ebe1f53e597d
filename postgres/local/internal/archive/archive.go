// Package archive archives the WAL that PostgreSQL's archiver would skip: that of previous primaries, that which a rewind
// removes, and the last segment of a demoted cluster.
package archive

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgregent/pgregent/internal/pg/archivefilter"
	"github.com/pgregent/pgregent/internal/pg/backrest"
	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/local/internal/programs"
	"github.com/pgregent/pgregent/postgres/local/internal/settings"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Archiver runs the configured archive_command and restore_command.
type Archiver struct {
	dir      *datadir.Dir
	programs *programs.Runner
	client   *pgclient.Client
	conf     *settings.Manager
	log      *slog.Logger

	listingInProgress atomic.Bool // archive_status is being read
	checkingRejection atomic.Bool // skipRejectedFile is running
	survey            foreignTimelineSearch
	restoreWatch      restoreWatch

	mu       sync.Mutex
	archived inheritedFileTracker // progress of ArchiveInheritedWAL
}

// New returns an Archiver. It does no I/O.
func New(dir *datadir.Dir, runner *programs.Runner, client *pgclient.Client, conf *settings.Manager,
	log *slog.Logger) *Archiver {
	return &Archiver{
		dir:      dir,
		programs: runner,
		client:   client,
		conf:     conf,
		log:      log,
	}
}

// Suffixes of the files in archive_status.
const readySuffix, doneSuffix = ".ready", ".done"

// maxArchiveFailures is the number of rejected files after which the archive is considered broken. Some rejections are
// expected, because the new primary has already archived some files. Only this server may have the rest.
const maxArchiveFailures = 10

// ArchiveUpToFork archives the pending WAL files up to the fork. A rewind removes them, which would leave a gap in the
// archive that no other member can fill (hazard B12). WAL after the fork is not part of the cluster's history and is
// skipped. Failures are logged and do not stop the rewind.
func (a *Archiver) ArchiveUpToFork(ctx context.Context, c datadir.Control, fork wal.Position) {
	command, _, _ := a.archiveSettings()
	if command == "" {
		return
	}
	waiting, err := filepath.Glob(filepath.Join(fsutil.GlobEscape(a.dir.Join("pg_wal")), "archive_status", "*"+readySuffix))
	if err != nil {
		return
	}
	failed := 0
	for _, path := range waiting {
		file := strings.TrimSuffix(filepath.Base(path), readySuffix)
		if isAfterFork(file, fork, c.SegmentSize) || !fsutil.Exists(a.dir.WALFile(file)) {
			continue
		}
		if err = a.runArchiveCommand(ctx, command, file); err != nil && a.isInArchive(ctx, file) {
			err = nil // the new primary archived it first
		}
		if err == nil {
			err = os.Rename(path, strings.TrimSuffix(path, readySuffix)+doneSuffix)
		}
		if err != nil && !errors.Is(err, context.Canceled) {
			a.log.WarnContext(ctx, "failed to archive a WAL file before the rewind", "file", file, "error", err)
			if failed++; failed == maxArchiveFailures {
				return
			}
		}
	}
}

// isAfterFork reports whether a file in pg_wal lies after the fork. That includes the history file of an abandoned
// timeline, whose name may belong to a timeline in the archive that another promotion created (hazard B10), and the
// partial segment left by a promotion.
func isAfterFork(file string, fork wal.Position, size uint64) bool {
	if tl, ok := wal.ParseHistoryFileName(file); ok {
		return tl > fork.Timeline
	}
	name, rest, _ := strings.Cut(file, ".")
	t, start, err := wal.ParseSegmentName(name, size)
	switch {
	case err != nil:
		return false
	case rest != "" && rest != "partial": // a backup history file
		return t > fork.Timeline || start > fork.LSN
	}
	return t > fork.Timeline || start+wal.LSN(size) > fork.LSN
}

// FirstUnarchivedLSN returns the start of the first segment that awaits archiving, at most that of the segment
// containing end. end must be queried first: a segment is marked ready before the server reports a position beyond it.
// If the archiver's next file is a partial segment or a history file, it also starts skipRejectedFile in the background.
func (a *Archiver) FirstUnarchivedLSN(ctx context.Context, end wal.LSN, size uint64) (wal.LSN, error) {
	if !a.listingInProgress.CompareAndSwap(false, true) {
		return 0, errors.New("a previous read of pg_wal/archive_status has not finished")
	}
	return fsutil.TryOrAbandon(ctx, func() (wal.LSN, error) {
		defer a.listingInProgress.Store(false)
		first := end - end%wal.LSN(size)
		entries, err := os.ReadDir(a.dir.Join("pg_wal", "archive_status"))
		next := "" // The archiver takes history files first, and the others in the order of their names.
		for _, e := range entries {
			file, waits := strings.CutSuffix(e.Name(), readySuffix)
			isFirstHistory := strings.HasSuffix(file, ".history") && !strings.HasSuffix(next, ".history")
			if waits && (next == "" || isFirstHistory) {
				next = file
			}
			if _, start, err := wal.ParseSegmentName(file, size); err == nil && waits {
				first = min(first, start)
			}
		}
		mayBeDuplicate := strings.HasSuffix(next, ".partial") || strings.HasSuffix(next, ".history")
		if mayBeDuplicate && a.checkingRejection.CompareAndSwap(false, true) {
			go a.skipRejectedFile(context.WithoutCancel(ctx), next)
		}
		return first, err
	})
}

// skipRejectedFile marks file as archived if PostgreSQL has failed to archive it and no recovery needs it. PostgreSQL retries a
// rejected file forever, so the archive would never get any later WAL (hazard B12). There are two such kinds of files:
//
//   - A partial segment. Two promotions from one segment create different files of the same name, and an archive rejects the
//     second. No recovery reads it, because the new timeline begins with the same WAL.
//   - The history file of a timeline whose ID the archive already has; see needsNoArchiving.
func (a *Archiver) skipRejectedFile(ctx context.Context, file string) {
	defer a.checkingRejection.Store(false)
	ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	conn, err := a.client.ConnectLocal(ctx, nil)
	if err != nil {
		return
	}
	defer pgsql.Close(conn)
	rejected, err := pgsql.QueryText(ctx, conn, "SELECT coalesce(last_failed_wal, '') FROM pg_stat_archiver")
	isRejected := err == nil && rejected == file
	tl, isHistory := wal.ParseHistoryFileName(file)
	maySkip := isRejected && (!isHistory || a.needsNoArchiving(ctx, tl))
	if maySkip && a.setArchiveStatus(file, readySuffix, doneSuffix) == nil {
		a.log.InfoContext(ctx, "skipped a WAL file that the archive has rejected", "file", file)
		_ = pgsql.Exec(ctx, conn, "SELECT pg_reload_conf()") // This wakes the archiver, which sleeps for a minute after a failure.
	}
}

// ArchiveInheritedWAL implements local.Server.ArchiveInheritedWAL, which documents it.
func (a *Archiver) ArchiveInheritedWAL(ctx context.Context, from wal.LSN, history wal.History) (missing []string, err error) {
	defer fsutil.WrapError(&err, "archive WAL of previous primaries")
	c, err := datadir.ReadFullControl(a.dir.Path)
	if err != nil {
		return nil, err
	}
	command, library, always := a.archiveSettings()
	if command+library == "" {
		return nil, nil
	}
	files := a.unarchivedSkippedTimelines(ctx, history, from)
	if !always { // Otherwise standbys archive their own WAL.
		files = append(files, inheritedWALFiles(history, from, c.SegmentSize)...)
		err = a.markForkSegmentsArchived(history, c.SegmentSize)
	}
	var refused []string
	var why error
	markHandled := func(file, from, to string) { // record progress immediately, so that the next call resumes here
		err = errors.Join(err, a.setArchiveStatus(file, from, to))
		a.mu.Lock()
		a.archived.files[file] = true
		a.mu.Unlock()
	}
	for _, file := range a.withoutHandledFiles(history.Tip, files) {
		here := fsutil.Exists(a.dir.WALFile(file))
		if here && library != "" {
			// Only the server can call an archive library, so mark the file as ready for its archiver. The library
			// compares the file with any copy that the archive already has.
			markHandled(file, doneSuffix, readySuffix)
			continue
		}
		var refusal error
		if here {
			refusal = a.runArchiveCommand(ctx, command, file)
		}
		switch {
		case here && refusal == nil:
			a.log.InfoContext(ctx, "archived a WAL file of a previous primary", "file", file)
			markHandled(file, readySuffix, doneSuffix)
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case errors.Is(refusal, errTimelineCollision):
			return nil, fmt.Errorf("archive WAL file %s: %w", file, refusal)
		case here && !a.isInArchive(ctx, file):
			refused, why = append(refused, file), refusal
		case here:
			markHandled(file, readySuffix, doneSuffix)
		case !a.isInArchive(ctx, file):
			missing = append(missing, file)
		}
	}
	if len(refused) > 0 && (!a.recordRejectionsAndCheckLimit(refused) || !a.archiveAcceptsOtherFiles(ctx, refused)) {
		return nil, fmt.Errorf("archive_command failed for %s: %w", refused[len(refused)-1], why)
	}
	// A restore_command that delivers another file shows that the rejected ones are no duplicates.
	isReadable := len(refused) > 0 && a.archiveHasTimeline(ctx, history.Tip)
	for _, file := range refused {
		if isReadable {
			missing = append(missing, file)
			err = errors.Join(err, a.setArchiveStatus(file, readySuffix, doneSuffix))
		} else {
			markHandled(file, readySuffix, doneSuffix)
		}
	}
	slices.Sort(missing)
	if len(missing) > 0 && a.hasBackupOnTimeline(history.Tip) {
		a.log.WarnContext(ctx, "the WAL archive has a gap, but a later base backup does not need it",
			"first", missing[0], "last", missing[len(missing)-1])
		return nil, err
	}
	return missing, err
}

// unarchivedSkippedTimelines returns the history files of the numbers that the last promotion, or one since from, has skipped
// and that the archive lacks. A restore to the latest timeline would stop at the first of them, and silently lose all later commits.
func (a *Archiver) unarchivedSkippedTimelines(ctx context.Context, history wal.History, from wal.LSN) (files []string) {
	next := history.Tip
	for _, ended := range slices.Backward(history.Switches) {
		for tl := next - 1; tl > ended.Timeline && (next == history.Tip || ended.LSN >= from); tl-- {
			// A number that another tool has skipped has no file here. The archive's file must then not be replaced.
			if file := tl.HistoryFileName(); fsutil.Exists(a.dir.WALFile(file)) && !a.archiveHasTimeline(ctx, tl) {
				files = append(files, file)
			}
		}
		next = ended.Timeline
	}
	return files
}

// markForkSegmentsArchived marks the segments in which earlier timelines end as archived. A standby's copy is incomplete and
// may have no status file. PostgreSQL would try to archive it, forever if the archive has a different copy. Recovery
// reads that WAL from the segment of the next timeline.
func (a *Archiver) markForkSegmentsArchived(history wal.History, size uint64) (err error) {
	for _, ended := range history.Switches {
		if file := ended.Timeline.SegmentName(ended.LSN, size); fsutil.Exists(a.dir.WALFile(file)) {
			err = errors.Join(err, a.setArchiveStatus(file, readySuffix, doneSuffix))
		}
	}
	return err
}

// inheritedFileTracker tracks the files of earlier timelines that ArchiveInheritedWAL has handled, so that none is
// uploaded repeatedly.
type inheritedFileTracker struct {
	timeline   wal.Timeline
	files      map[string]bool
	rejections map[string]int // number of rejections by file
}

// minRejections is how often the archive must reject a file before it may be assumed to have it. A single failure can
// be transient.
const minRejections = 3

// recordRejectionsAndCheckLimit counts a rejection for each file and reports whether all have reached the threshold.
func (a *Archiver) recordRejectionsAndCheckLimit(files []string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	enough := true
	for _, file := range files {
		a.archived.rejections[file]++
		enough = enough && a.archived.rejections[file] >= minRejections
	}
	return enough
}

// withoutHandledFiles removes the files that ArchiveInheritedWAL has already handled.
func (a *Archiver) withoutHandledFiles(tip wal.Timeline, files []string) []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.archived.timeline != tip {
		a.archived = inheritedFileTracker{timeline: tip, files: map[string]bool{}, rejections: map[string]int{}}
	}
	return slices.DeleteFunc(files, func(file string) bool { return a.archived.files[file] })
}

// inheritedWALFiles lists the WAL segments between from and the start of the current timeline, and the history files of the
// timelines in between. When restoring to the latest timeline, PostgreSQL probes history files in sequence and stops at
// the first gap. A segment that contains a timeline switch is listed under the later timeline.
func inheritedWALFiles(history wal.History, from wal.LSN, size uint64) (files []string) {
	start := from - from%wal.LSN(size)
	for i, ended := range history.Switches {
		for ; start+wal.LSN(size) <= ended.LSN; start += wal.LSN(size) {
			files = append(files, ended.Timeline.SegmentName(start, size))
		}
		if ended.LSN >= from && i+1 < len(history.Switches) {
			files = append(files, history.Switches[i+1].Timeline.HistoryFileName())
		}
	}
	return files
}

// setArchiveStatus marks a file as ready or done in archive_status. The last segment that a standby received may have no
// status file. PostgreSQL would then archive it again, forever if the archive rejects duplicates.
func (a *Archiver) setArchiveStatus(file, from, to string) error {
	status := a.dir.Join("pg_wal", "archive_status", file)
	err := os.Rename(status+from, status+to)
	if errors.Is(err, os.ErrNotExist) {
		_, err = atomicfile.WriteIfChanged(status+to, nil, a.dir.FileMode())
	}
	return err
}

// isInArchive reports whether restore_command, if configured, can fetch the file.
func (a *Archiver) isInArchive(ctx context.Context, file string) bool {
	command := a.conf.ArchiveAccess().RestoreCommand
	if command == "" || a.isOnForeignTimeline(ctx, file) {
		return false
	}
	// Use PostgreSQL's own file name: restore tools recognize it, and a primary does not use it.
	const fetched = "pg_wal/RECOVERYXLOG"
	defer os.Remove(a.dir.Join(fetched))
	err := a.programs.RunShell(ctx, a.dir.Path, command, "%p", fetched, "%f", file, "%r", file)
	return err == nil && fsutil.Exists(a.dir.Join(fetched))
}

// archiveAcceptsOtherFiles reports whether the archive accepts files other than the rejected ones, which implies that
// it already has those. Many commands reject duplicates, and PostgreSQL's archiver may be stuck on one too, but it
// archives its timeline's history file first.
func (a *Archiver) archiveAcceptsOtherFiles(ctx context.Context, refused []string) bool {
	conn, err := a.client.ConnectLocal(ctx, nil)
	if err != nil {
		return false
	}
	defer pgsql.Close(conn)
	takes, err := pgsql.QueryText(ctx, conn, `SELECT coalesce(last_archived_time > pg_postmaster_start_time() AND
		(coalesce(last_failed_time < last_archived_time, true) OR last_failed_wal IN ('`+strings.Join(refused, "', '")+`')), false)
		FROM pg_stat_archiver`)
	return err == nil && takes == "t"
}

// archiveSettings returns the effective archive_command and archive_library, and whether archive_mode is always.
func (a *Archiver) archiveSettings() (command, library string, always bool) {
	conf := a.conf.LastApplied()
	if conf == nil {
		return "", "", false
	}
	mode := strings.ToLower(conf.Parameters["archive_mode"])
	always = mode == "always"
	if on, _ := postgres.ParseBool(mode); !on && !always {
		return "", "", false
	}
	return conf.Parameters["archive_command"], conf.Parameters["archive_library"], always
}

var errTimelineCollision = errors.New("the archive has another server's timeline with the same number; move its files out of the archive")

// runArchiveCommand runs archive_command for a WAL file, as PostgreSQL does.
func (a *Archiver) runArchiveCommand(ctx context.Context, command, file string) error {
	if a.isOnForeignTimeline(ctx, file) {
		return errTimelineCollision
	}
	command = backrest.SynchronousArchiveCommand(archivefilter.UnwrapCommand(command))
	if _, isHistory := wal.ParseHistoryFileName(file); isHistory && a.conf.ArchiveAccess().RestoreCommand != "" {
		command = archivefilter.WrapArchiveCommand(command) // The check above cannot tell an outage from a missing file.
	}
	return a.programs.RunShell(ctx, a.dir.Path, command, "%p", "pg_wal/"+file, "%f", file)
}

// ArchiveShutdownSegment archives the segment with the shutdown checkpoint of a primary whose cluster becomes a standby
// cluster. PostgreSQL archives the preceding WAL but writes that checkpoint to a new segment. Without it, a cluster
// that restores from the archive would be promoted at an earlier LSN, and this server could not follow it. The segment
// is final, because this timeline receives no more writes.
func (a *Archiver) ArchiveShutdownSegment(ctx context.Context, c datadir.Control) {
	command, _, _ := a.archiveSettings()
	if command == "" {
		return
	}
	file := c.Checkpoint.Timeline.SegmentName(c.Checkpoint.LSN, c.SegmentSize)
	if err := a.runArchiveCommand(ctx, command, file); err != nil {
		a.log.WarnContext(ctx, "failed to archive the last WAL segment; a cluster that replays this archive will miss the "+
			"shutdown checkpoint", "file", file, "error", err)
	}
}

// ArchiveLastWAL implements feature.Replacer, which documents it.
//
// With archiving on, a shutdown switches to a new segment before it writes its checkpoint. That segment is not archived. It
// holds no data, and the primary would continue it if the restore is abandoned, and could then never archive it.
func (a *Archiver) ArchiveLastWAL(ctx context.Context) (end wal.LSN, err error) {
	defer fsutil.WrapError(&err, "archive the last WAL")
	c, err := datadir.ReadControl(a.dir.Path)
	if err != nil {
		return 0, err
	}
	command, _, _ := a.archiveSettings()
	end = c.Checkpoint.LSN - datadir.SegmentHeaderSize
	if hasSwitched := uint64(end)%c.SegmentSize == 0; command == "" || c.State != postgres.ControlShutDown || !hasSwitched {
		return 0, errors.New("PostgreSQL was not shut down cleanly with archiving on")
	}
	waiting, err := os.ReadDir(a.dir.WALFile("archive_status"))
	if err != nil {
		return 0, err
	}
	for _, status := range waiting {
		file, isReady := strings.CutSuffix(status.Name(), readySuffix)
		if !isReady {
			continue
		}
		if err := a.runArchiveCommand(ctx, command, file); err != nil {
			return 0, fmt.Errorf("%s: %w", file, err)
		}
		if err := a.setArchiveStatus(file, readySuffix, doneSuffix); err != nil {
			return 0, err
		}
	}
	return end, nil
}
