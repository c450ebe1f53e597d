package datadir

import (
	"cmp"

	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/postgres"
)

// checkWritable returns an error if this process may not read and write a file, or create a file in a directory.
func checkWritable(path string, isDir bool) error {
	if isDir {
		return unix.Access(path, unix.R_OK|unix.W_OK|unix.X_OK)
	}
	return unix.Access(path, unix.R_OK|unix.W_OK)
}

func checkReadable(path string) error { return unix.Access(path, unix.R_OK) }

// diskOf inspects the file system that contains path.
func diskOf(name, path string) (postgres.Disk, bool) {
	var st unix.Statfs_t
	if err := unix.Statfs(path, &st); err != nil {
		return postgres.Disk{}, false
	}
	block := uint64(cmp.Or(st.Frsize, st.Bsize))
	limited := st.Files > 0 // Some file systems have no inode limit.
	return postgres.Disk{
		Name: name, Path: path, Free: st.Bavail * block, Size: st.Blocks * block, Inodes: st.Files, FreeInodes: min(st.Ffree, st.Files),
		ReadOnly:  st.Flags&unix.ST_RDONLY != 0,
		NoFiles:   limited && st.Ffree < minFreeInodes,
		FewFiles:  limited && st.Ffree < 2*minFreeInodes,
		Exhausted: limited && st.Ffree < promotionInodes || st.Blocks > 0 && st.Bfree == 0,
	}, true
}
