package fsutil

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
)

// IsMountPoint reports whether something is mounted on path, or whether it is a directory on another file system than its
// parent, like a Btrfs subvolume. Kernels before 5.8 do not reveal a bind mount within one file system.
func IsMountPoint(path string) bool {
	var st unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, path, 0, 0, &st) == nil && st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0 {
		return true
	}
	// On an overlay, a file can have the device number of its layer.
	info, err := os.Stat(path)
	return err == nil && info.IsDir() && atomicfile.OnDifferentFileSystems(path, filepath.Dir(path))
}

// File systems that may compress data, which makes their capacity unpredictable.
const (
	zfsMagic   = 0x2fc12fc1
	btrfsMagic = 0x9123683e
)

// FreeSpace returns the available bytes on the file system of dir, or the maximum value if it may compress data.
func FreeSpace(dir string) (uint64, error) {
	var st syscall.Statfs_t
	if err := syscall.Statfs(dir, &st); err != nil {
		return 0, fmt.Errorf("determine the free space of %s: %w", dir, err)
	}
	if kind := uint32(st.Type); kind == zfsMagic || kind == btrfsMagic {
		return math.MaxUint64, nil
	}
	return st.Bavail * uint64(st.Bsize), nil
}

// IsWritable reports whether this process can create files in dir.
func IsWritable(dir string) bool { return syscall.Access(dir, 0x2|0x1) == nil }

// OwnerOf returns the user ID of a file's owner, or -1 if it is unknown.
func OwnerOf(info os.FileInfo) int {
	if stat, ok := info.Sys().(*syscall.Stat_t); ok {
		return int(stat.Uid)
	}
	return -1
}

// SyncFileSystem flushes the whole file system of dir. For thousands of small files, that is much faster than a sync of
// each.
func SyncFileSystem(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return fmt.Errorf("open a directory to sync its file system: %w", err)
	}
	defer func() { _ = d.Close() }()
	if err := unix.Syncfs(int(d.Fd())); err != nil {
		return fmt.Errorf("sync the file system of %s: %w", dir, err)
	}
	return nil
}

// FileID identifies a file regardless of its name.
type FileID struct{ device, inode uint64 }

// FileIDAndLinkCount returns the identity of a file and its number of hard links.
func FileIDAndLinkCount(info os.FileInfo) (id FileID, links uint64) {
	stat := info.Sys().(*syscall.Stat_t)
	return FileID{uint64(stat.Dev), stat.Ino}, uint64(stat.Nlink)
}
