package pgbackrest

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/pg/backrest"
	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/wal"
)

const archiveRoot = "archive/" + stanza

const segmentNameLength = 24

var (
	// walNamePattern matches segments, partial segments and backup history files. segmentPattern matches complete segments in the
	// repository, whose names contain a checksum.
	walNamePattern = regexp.MustCompile(`^[0-9A-F]{24}`)
	segmentPattern = regexp.MustCompile(`^[0-9A-F]{24}-[0-9a-f]{40}(\.(bz2|gz|lz4|zst))?$`)
	// spacePattern matches the total, used and available kilobytes and the percentage in the output of df.
	spacePattern = regexp.MustCompile(` (\d+) +\d+ +(\d+) +\d+% `)
)

// storedFile is a file in the repository.
type storedFile struct {
	Path string `json:"-"` // relative to the directory that was listed
	Type string
	Size int64
	Time int64
}

func (f storedFile) name() string { return path.Base(f.Path) }

// list returns the files under dir, ordered by path. A missing directory has none.
func (r *repository) list(ctx context.Context, dir string, options ...string) ([]storedFile, error) {
	out, err := r.request(ctx, append([]string{"repo-ls", "--recurse", "--output=json", dir}, options...)...)
	if err != nil {
		return nil, err
	}
	var entries map[string]storedFile
	if err := json.Unmarshal(out, &entries); err != nil {
		return nil, fmt.Errorf("parse the output of pgbackrest repo-ls: %w", err)
	}
	var files []storedFile
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		if f := entries[name]; f.Type == "file" {
			f.Path = name
			files = append(files, f)
		}
	}
	return files, nil
}

// filesOf returns the files in the archive of a system identifier, which has several directories after a reversed upgrade.
func filesOf(s backrest.Stanza, systemID string, files []storedFile) []storedFile {
	var own []storedFile
	for _, d := range s.Databases {
		if d.SystemID.String() != systemID {
			continue
		}
		prefix := d.ArchiveDir() + "/"
		for _, f := range files {
			if strings.HasPrefix(f.Path, prefix) {
				own = append(own, f)
			}
		}
	}
	return own
}

// Catalog implements backup.Repository.
func (r *repository) Catalog(ctx context.Context) (backup.Catalog, error) {
	// The backups are read first, so that the listing includes the WAL that they need.
	info, err := r.readInfo(ctx)
	if errors.Is(err, backup.ErrNotFound) {
		err = cmp.Or(r.checkRemainsAreUseless(ctx), err)
	}
	if err != nil {
		return backup.Catalog{}, err
	}
	manifests, err := r.listManifests(ctx)
	if err != nil {
		return backup.Catalog{}, err
	}
	waiting := oldestUnarchivedSegment(r.tool.cfg.DataDir)
	files, err := r.list(ctx, archiveRoot)
	if err != nil {
		return backup.Catalog{}, err
	}
	segmentSize := findSegmentSize(info, files)
	if segmentSize == 0 {
		return backup.Catalog{}, fmt.Errorf("the stanza %s is incomplete: %w", stanza, backup.ErrNotFound)
	}
	c := backup.Catalog{Space: r.measureSpace(ctx)}
	for _, b := range info.Backups {
		described := info.Describe(b)
		described.Manifest = manifests.stateOf(b.Label)
		c.Backups = append(c.Backups, described)
	}
	for _, d := range info.Databases {
		a := backup.Archive{SystemID: d.SystemID.String(), Major: d.Major(), SegmentSize: segmentSize}
		addFiles(&a, filesOf(info, a.SystemID, files))
		c.Archives = slices.DeleteFunc(c.Archives, func(earlier backup.Archive) bool { return earlier.SystemID == a.SystemID })
		c.Archives = append(c.Archives, a)
	}
	hidePushesInProgress(&c.Archives[len(c.Archives)-1], waiting)
	return c, nil
}

// measureSpace returns the space of a directory's file system, or zero. It runs df because a process, unlike a system call, can be
// abandoned if the mount hangs.
func (r *repository) measureSpace(ctx context.Context) (space backup.Space) {
	storage := r.config.location.storage
	if storage["type"] != "posix" && storage["type"] != "cifs" {
		return space
	}
	out, _ := exec.CommandContext(ctx, "df", "-Pk", storage["path"]).Output()
	if m := spacePattern.FindSubmatch(out); m != nil {
		size, _ := strconv.ParseInt(string(m[1]), 10, 64)
		free, _ := strconv.ParseInt(string(m[2]), 10, 64)
		space = backup.Space{Size: size << 10, Free: free << 10}
	}
	return space
}

func addFiles(a *backup.Archive, files []storedFile) {
	for _, f := range files {
		if timeline, ok := wal.ParseHistoryFileName(f.name()); ok {
			a.Timelines = append(a.Timelines, timeline)
		}
		if !segmentPattern.MatchString(f.name()) || strings.HasPrefix(f.name(), leadingSegment) {
			continue
		}
		if timeline, lsn, err := wal.ParseSegmentName(f.name()[:segmentNameLength], a.SegmentSize); err == nil {
			a.Segments = append(a.Segments, backup.Segment{Start: wal.Position{Timeline: timeline, LSN: lsn},
				StoredSize: f.Size, ArchivedAt: time.Unix(f.Time, 0).UTC()})
		}
	}
	slices.Sort(a.Timelines)
	a.Timelines = slices.Compact(a.Timelines)
	slices.SortStableFunc(a.Segments, func(x, y backup.Segment) int { return x.Start.Compare(y.Start) })
	a.Segments = slices.CompactFunc(a.Segments, func(x, y backup.Segment) bool { return x.Start == y.Start })
}

// findSegmentSize returns the size of WAL segments, which pg_upgrade cannot change, or 0 if the repository does not show it.
func findSegmentSize(info backrest.Stanza, files []storedFile) uint64 {
	for _, f := range files {
		if text, found := strings.CutPrefix(f.name(), savedControlPrefix); found {
			if size, err := strconv.ParseUint(text, 10, 64); err == nil {
				return size
			}
		}
	}
	// The loss of that file must not prevent a restore. The name of a backup's first segment nearly always implies the size.
	for _, b := range info.Backups {
		for size := uint64(1 << 20); size <= min(1<<30, uint64(uint32(b.LSN.Start))); size <<= 1 {
			if backrest.TimelineOf(b.Archive.Start).SegmentName(b.LSN.Start, size) == b.Archive.Start {
				return size
			}
		}
	}
	return 0
}

// oldestUnarchivedSegment returns the name of the first segment that waits for the local archiver, or "".
func oldestUnarchivedSegment(dataDir string) string {
	entries, _ := os.ReadDir(filepath.Join(dataDir, "pg_wal", "archive_status"))
	for _, entry := range entries {
		if name, found := strings.CutSuffix(entry.Name(), ".ready"); found && len(name) == segmentNameLength {
			return name
		}
	}
	return ""
}

// hidePushesInProgress removes the segments that have overtaken one that the archiver is still pushing. The archive_command
// pushes a backlog concurrently, and the temporary hole must not count as a gap in the archive.
func hidePushesInProgress(a *backup.Archive, oldestUnarchived string) {
	timeline, next, err := wal.ParseSegmentName(oldestUnarchived, a.SegmentSize)
	if err != nil {
		return
	}
	a.Segments = slices.DeleteFunc(a.Segments, func(s backup.Segment) bool {
		if s.Start.Timeline != timeline {
			return false
		}
		order := cmp.Compare(s.Start.LSN, next)
		if order == 0 {
			next += wal.LSN(a.SegmentSize)
		}
		return order > 0
	})
}
