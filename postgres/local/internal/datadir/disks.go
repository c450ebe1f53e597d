package datadir

import (
	"cmp"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// minFreeInodes is the number of free inodes below which a file system counts as full. Every checkpoint creates files
// and panics if it cannot, so a primary must hand over while some are left. The margin also covers the few files that
// PostgreSQL removes when it exits, which must not make the file system look healthy again.
const minFreeInodes = 64

// promotionInodes is the least that a promotion needs: the promote file and the timeline history file.
const promotionInodes = 2

// Disks inspects the file systems of the data directory and, if separate, of the WAL. Tablespaces are ignored: a full
// one fails individual statements but does not stop the server.
func (d *Dir) Disks(segment uint64) []postgres.Disk {
	segment = cmp.Or(segment, 16<<20)
	dir := fsutil.NearestExistingDir(d.Path) // a clone would be created there
	data, ok := diskOf("data", dir)
	if !ok {
		return nil
	}
	data.Need = 2 * segment // the next segment, plus concurrent writes
	pgWAL := d.Join("pg_wal")
	if !atomicfile.OnDifferentFileSystems(pgWAL, dir) {
		return []postgres.Disk{data}
	}
	wal, ok := diskOf("wal", pgWAL)
	if !ok {
		return []postgres.Disk{data}
	}
	data.Need, wal.Need = min(data.Need, 16<<20), data.Need
	return []postgres.Disk{data, wal}
}

// DiskOf inspects the file system that contains path.
func DiskOf(path string) (disk postgres.Disk, ok bool) { return diskOf("", path) }

// FreeSpace returns the bytes that are available on the file system of path, or 0 if that is unknown.
func FreeSpace(path string) uint64 {
	disk, _ := diskOf("", path)
	return disk.Free
}
