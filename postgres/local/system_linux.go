package local

import (
	"cmp"
	"fmt"
	"math"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/postgres"
)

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

// File systems that may compress data, which makes their capacity unpredictable.
const (
	zfsMagic   = 0x2fc12fc1
	btrfsMagic = 0x9123683e
)

func freeSpace(dir string) (uint64, error) {
	var st syscall.Statfs_t
	if err := syscall.Statfs(dir, &st); err != nil {
		return 0, fmt.Errorf("free space of %s: %w", dir, err)
	}
	if kind := uint32(st.Type); kind == zfsMagic || kind == btrfsMagic {
		return math.MaxUint64, nil
	}
	return st.Bavail * uint64(st.Bsize), nil
}

// writable reports whether this process can create files in dir.
func writable(dir string) bool { return syscall.Access(dir, 0x2|0x1) == nil }

// bootTime reads CLOCK_BOOTTIME, which cannot be set and keeps counting during suspend (hazard A6).
func bootTime() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		return 0
	}
	return time.Duration(ts.Nano())
}

// ownerOf returns the user ID of a file's owner, or -1 if it is unknown.
func ownerOf(info os.FileInfo) int {
	if stat, ok := info.Sys().(*syscall.Stat_t); ok {
		return int(stat.Uid)
	}
	return -1
}

// exchange swaps two paths atomically.
func exchange(a, b string) error {
	return unix.Renameat2(unix.AT_FDCWD, a, unix.AT_FDCWD, b, unix.RENAME_EXCHANGE)
}
