package copies

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"time"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/timelines"
	"github.com/pgregent/pgregent/postgres/local/internal/walrecord"
	"github.com/pgregent/pgregent/postgres/wal"
)

// maxSegmentsAhead is how many segments pg_wal may hold that the server has not replayed.
const maxSegmentsAhead = 8

// replayer gives a new copy its WAL. The caller reads records from the archive and accepts them in order. The server can
// replay only what is accepted.
type replayer struct {
	in       *instance
	archive  *archiveReader
	progress func(string)
	// start starts the server with the limits in in.record.
	start func() error

	lastRecord, end wal.LSN // delimit the last accepted record
	lastCommit      time.Time
	// lastInvalidation is where the last accepted record that may have invalidated a database begins.
	lastInvalidation wal.LSN
	// lookedAheadTo is the end of the WAL that precedesExcludedCommit has read.
	lookedAheadTo wal.LSN

	// The accepted part of the current segment is copied into pg_wal on demand. partialEnd is where that copy ends.
	partialPath string
	partialEnd  wal.LSN

	// undo holds the patches of the segments in pg_wal, by name, if the copy may become the cluster.
	undo map[string][]walrecord.Patch
}

func (p *replayer) position() wal.Position {
	return wal.Position{Timeline: timelines.At(p.archive.history, p.lastRecord), LSN: p.end}
}

// next returns the next record of the recovery, or io.EOF at the end of the archive.
func (p *replayer) next() (walrecord.Record, error) {
	for {
		record, err := p.archive.next()
		if err != nil || record.Start >= p.archive.from {
			return record, err
		}
	}
}

// run replays the WAL up to the target, closes the archive, and records where the replay has ended.
func (p *replayer) run(ctx context.Context) error {
	defer p.archive.close()
	err := p.replayToTarget(ctx)
	p.in.record.Position = p.position()
	p.in.record.LastCommitAt = p.lastCommit
	return err
}

// replayToTarget accepts the WAL up to the target, waits until the server has replayed it, and checks the databases.
func (p *replayer) replayToTarget(ctx context.Context) error {
	r := p.in.record.Recovery
	for reached := false; !reached; {
		record, err := p.next()
		if errors.Is(err, io.EOF) {
			if err := checkReachedAtEnd(r, p.lastCommit); err != nil {
				return err
			}
			break
		}
		if err != nil {
			return err
		}
		if stopsBefore(r, record) || p.precedesExcludedCommit(record) {
			break
		}
		if err := p.accept(ctx, record); err != nil {
			return err
		}
		reached = stopsAfter(r, record)
	}
	if p.end < r.Backup.Stop.LSN {
		return fmt.Errorf("the target precedes the end of backup %s at %v: an older backup is needed", r.Backup.Label, r.Backup.Stop)
	}
	if err := p.catchUp(ctx); err != nil {
		return err
	}
	if err := p.checkDatabases(ctx); err != nil {
		return err
	}
	return p.undoPatches()
}

// accept lets the server replay a record.
func (p *replayer) accept(ctx context.Context, record walrecord.Record) error {
	if err := p.neutralize(record); err != nil {
		return err
	}
	if err := p.raiseLimits(ctx, record.Limits()); err != nil {
		return err
	}
	major := p.in.record.Recovery.Backup.Major
	if c, ok := record.Completion(major); ok && c.Committed {
		p.lastCommit = c.Time
	}
	if record.MayInvalidateDatabase(major) {
		p.lastInvalidation = record.Start
	}
	completesSegment := p.archive.segmentOf(record.End) > p.archive.nextRelease
	p.lastRecord, p.end = record.Start, record.End
	if !completesSegment {
		return nil
	}
	if err := p.archive.release(p.end, p.moveToWALDir); err != nil {
		return err
	}
	maps.DeleteFunc(p.undo, func(name string, _ []walrecord.Patch) bool {
		return !fsutil.Exists(filepath.Join(p.in.walDir(), name)) && !fsutil.Exists(filepath.Join(p.archive.spool, name))
	})
	p.progress(fmt.Sprintf("replaying WAL at %v", p.end))
	size := p.archive.segmentSize
	if lead := wal.LSN(maxSegmentsAhead * size); p.end > p.archive.from+lead {
		return p.in.server.Load().awaitSegment(ctx, p.archive.segmentOf(p.end-lead), size)
	}
	return nil
}

// neutralize rewrites the records that a copy must not replay as they are.
func (p *replayer) neutralize(record walrecord.Record) error {
	// A transaction that is open at the target never ends in the copy, and would hold its locks forever. Just before the commit
	// of a DROP TABLE, nobody could read that table. The locks only protect queries from the replay, and none runs yet.
	if record.TakesLocks() {
		return p.patch(record.WithoutLocks())
	}
	// The server would link to the original location, and then write into the member's own tablespace.
	location := record.TablespaceLocation()
	if location == "" || p.in.record.Purpose == purposeLostCluster { // The location of a lost cluster is the member's own.
		return nil
	}
	if p.in.record.Purpose == feature.PurposeReplace {
		return fmt.Errorf("a tablespace was created in %s at %v, after backup %s began: a restore in place past that point needs "+
			"a newer backup", location, record.Start, p.in.record.Recovery.Backup.Label)
	}
	return p.patch(record.WithoutLocation())
}

// patch changes the WAL of a record that is not accepted yet, and therefore still in the spool directory.
func (p *replayer) patch(patches []walrecord.Patch) error {
	for _, patch := range patches {
		segment := p.archive.segmentOf(patch.At)
		if err := writeAt(p.archive.path(segment), patch.New, patch.At-segment); err != nil {
			return err
		}
		if p.undo != nil {
			name := p.archive.name(segment)
			p.undo[name] = append(p.undo[name], patch)
		}
	}
	return nil
}

// undoPatches restores the original WAL after the server has replayed it, so that the cluster never inherits a rewritten
// record. If the copy is restarted, it takes the locks.
func (p *replayer) undoPatches() error {
	for name, patches := range p.undo {
		path := filepath.Join(p.in.walDir(), name)
		if p.archive.segmentOf(patches[0].At) == p.archive.segmentOf(p.end) {
			path = p.partialPath
		}
		var err error
		for _, patch := range patches {
			err = errors.Join(err, writeAt(path, patch.Old, patch.At-p.archive.segmentOf(patch.At)))
		}
		// A restartpoint may have removed the segment.
		if err := errors.Join(err, atomicfile.Sync(path)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

func writeAt(path string, data []byte, offset wal.LSN) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(data, int64(offset))
	return errors.Join(err, f.Close())
}

// raiseLimits restarts the server if the primary has raised a parameter above the copy's value. The replay would pause there.
func (p *replayer) raiseLimits(ctx context.Context, limits map[string]int) error {
	raised := false
	for name, value := range limits {
		if value > p.in.record.Limits[name] {
			p.in.record.Limits[name], raised = value, true
		}
	}
	if !raised {
		return nil
	}
	if err := p.in.server.Load().shutDown(ctx); err != nil {
		return err
	}
	return p.start()
}

// moveToWALDir hands a complete segment to the server. It replaces a partial copy of the segment.
func (p *replayer) moveToWALDir(path string) error {
	target := filepath.Join(p.in.walDir(), filepath.Base(path))
	if p.in.record.Purpose == feature.PurposeTest {
		return os.Rename(path, target)
	}
	if err := atomicfile.Sync(path); err != nil {
		return err
	}
	return errors.Join(os.Rename(path, target), atomicfile.Sync(p.in.walDir()))
}

// catchUp waits until the server has replayed all accepted records and accepts connections.
func (p *replayer) catchUp(ctx context.Context) error {
	if err := p.copyPartialSegment(); err != nil {
		return err
	}
	return p.in.server.Load().awaitReplay(ctx, p.end)
}

// copyPartialSegment copies the accepted part of the current segment into pg_wal. The rest of the file is zero, as on a standby
// that has received no more. The file is named after the timeline of the last record, even if a later one begins in the segment.
func (p *replayer) copyPartialSegment() error {
	size := p.archive.segmentSize
	segment := p.archive.segmentOf(p.end)
	if p.end == segment {
		return nil
	}
	if path := filepath.Join(p.in.walDir(), p.position().Timeline.SegmentName(segment, size)); path != p.partialPath {
		empty := filepath.Join(p.archive.spool, "empty")
		if err := errors.Join(os.WriteFile(empty, nil, 0o600), os.Truncate(empty, int64(size)), os.Rename(empty, path)); err != nil {
			return err
		}
		p.partialPath, p.partialEnd = path, segment
	}
	data, err := fsutil.ReadAt(p.archive.path(segment), int64(p.partialEnd-segment), int(p.end-p.partialEnd))
	if err != nil {
		return err
	}
	if err := writeAt(p.partialPath, data, p.partialEnd-segment); err != nil {
		return err
	}
	p.partialEnd = p.end
	if p.in.record.Purpose == feature.PurposeTest {
		return nil
	}
	return errors.Join(atomicfile.Sync(p.partialPath), atomicfile.Sync(p.in.walDir()))
}
