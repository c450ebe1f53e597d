package local

import (
	"cmp"
	"os"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/postgres"
)

// minFreeInodes is the number of free inodes below which a file system counts as full. Every checkpoint creates files
// and panics if it cannot, so a primary must hand over while some are left. The margin also covers the few files that
// PostgreSQL removes when it exits, which must not make the file system look healthy again.
const minFreeInodes = 64

// promotionInodes is the least that a promotion needs: the promote file and the timeline history file.
const promotionInodes = 2

// disks inspects the file systems of the data directory and, if separate, of the WAL. Tablespaces are ignored: a full
// one fails individual statements but does not stop the server.
func (s *Server) disks(segment uint64) []postgres.Disk {
	if segment == 0 {
		segment = 16 << 20
	}
	dir := nearestExisting(s.cfg.DataDir) // a clone would be created there
	data, ok := diskOf("data", dir)
	if !ok {
		return nil
	}
	data.Need = 2 * segment // the next segment, plus concurrent writes
	pgWAL := s.data("pg_wal")
	if !onDifferentFileSystems(pgWAL, dir) {
		return []postgres.Disk{data}
	}
	wal, ok := diskOf("wal", pgWAL)
	if !ok {
		return []postgres.Disk{data}
	}
	data.Need, wal.Need = min(data.Need, 16<<20), data.Need
	return []postgres.Disk{data, wal}
}

// onDifferentFileSystems reports whether two directories are on different file systems.
func onDifferentFileSystems(a, b string) bool {
	one, err1 := os.Stat(a)
	other, err2 := os.Stat(b)
	return err1 == nil && err2 == nil && one.Sys().(*syscall.Stat_t).Dev != other.Sys().(*syscall.Stat_t).Dev
}

// diskOf inspects the file system that contains path.
func diskOf(name, path string) (postgres.Disk, bool) {
	var st unix.Statfs_t
	if err := unix.Statfs(path, &st); err != nil {
		return postgres.Disk{}, false
	}
	block := uint64(cmp.Or(st.Frsize, st.Bsize))
	limited := st.Files > 0 // Some file systems have no inode limit.
	return postgres.Disk{
		Name: name, Path: path, Free: st.Bavail * block, Size: st.Blocks * block,
		ReadOnly:  st.Flags&unix.ST_RDONLY != 0,
		NoFiles:   limited && st.Ffree < minFreeInodes,
		FewFiles:  limited && st.Ffree < 2*minFreeInodes,
		Exhausted: limited && st.Ffree < promotionInodes || st.Blocks > 0 && st.Bfree == 0,
	}, true
}
