package copies

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/walrecord"
	"github.com/pgregent/pgregent/postgres/wal"
)

// ScanWAL implements feature.Copier. It keeps only a few segments at a time, in the directory of a copy that has no server.
func (c *Copier) ScanWAL(ctx context.Context, repo backup.Repository, b backup.Branch, major int, from, to wal.LSN,
	yield func(feature.WALRecord) bool) (err error) {
	defer fsutil.WrapError(&err, "scan the archived WAL")
	if from >= to {
		return nil
	}
	segmentSize, err := c.segmentSizeOf(ctx, repo, b.SystemID)
	if err != nil {
		return err
	}
	return c.withNew(ctx, "scan-"+rand.Text(), func(ctx context.Context, in *instance) (keep bool, err error) {
		archive, err := openArchive(ctx, archiveRange{repo: repo, branch: b, segmentSize: segmentSize, from: from, to: to},
			filepath.Join(in.dir, "spool"))
		if err != nil {
			return false, err
		}
		defer archive.close()
		for {
			record, err := archive.next()
			if errors.Is(err, io.EOF) {
				return false, nil
			}
			if err != nil {
				return false, err
			}
			if found, ok := commitOrRestorePoint(record, major); ok && record.Start >= from && !yield(found) {
				return false, nil
			}
			if err := archive.release(record.End, os.Remove); err != nil {
				return false, err
			}
		}
	})
}

func commitOrRestorePoint(record walrecord.Record, major int) (feature.WALRecord, bool) {
	if c, ok := record.Completion(major); ok {
		return feature.WALRecord{LSN: record.Start, Time: c.Time, XID: c.XID}, c.Committed
	}
	name, at, ok := record.RestorePoint()
	return feature.WALRecord{LSN: record.Start, Time: at, Name: name}, ok
}

// segmentSizeOf returns the size of the segments of a system identifier. It lists the repository only for a former one.
func (c *Copier) segmentSizeOf(ctx context.Context, repo backup.Repository, systemID string) (uint64, error) {
	if control, err := datadir.ReadControl(c.Dir.Path); err == nil && control.SystemID == systemID {
		return control.SegmentSize, nil
	}
	catalog, err := repo.Catalog(ctx)
	if err != nil {
		return 0, err
	}
	for _, archive := range catalog.Archives {
		if archive.SystemID == systemID && archive.SegmentSize != 0 {
			return archive.SegmentSize, nil
		}
	}
	return 0, fmt.Errorf("the repository has no WAL of system identifier %s", systemID)
}
