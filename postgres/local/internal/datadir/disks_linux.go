package datadir

import (
	"cmp"

	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/postgres"
)

// checkWritable returns an error if this process may not create a file in dir.
func checkWritable(dir string) error { return unix.Access(dir, unix.W_OK|unix.X_OK) }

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
