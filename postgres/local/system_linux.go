package local

import (
	"cmp"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/postgres"
)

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

// bootTime reads CLOCK_BOOTTIME, which cannot be set and keeps counting during suspend (hazard A6).
func bootTime() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		return 0
	}
	return time.Duration(ts.Nano())
}
