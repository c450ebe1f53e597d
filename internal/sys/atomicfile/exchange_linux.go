package atomicfile

import "golang.org/x/sys/unix"

// Exchange swaps two files or directories atomically. It does not sync their parents. Not every file system supports it.
func Exchange(a, b string) error {
	return unix.Renameat2(unix.AT_FDCWD, a, unix.AT_FDCWD, b, unix.RENAME_EXCHANGE)
}
