package atomicfile

import "golang.org/x/sys/unix"

// Exchange swaps two files or directories atomically. It does not sync their parents. Not every file system supports it.
func Exchange(a, b string) error {
	return unix.Renameat2(unix.AT_FDCWD, a, unix.AT_FDCWD, b, unix.RENAME_EXCHANGE)
}

// OnDifferentFileSystems reports whether both paths exist and are on different file systems, so that a file cannot be
// renamed from one to the other.
func OnDifferentFileSystems(a, b string) bool {
	var one, other unix.Stat_t
	return unix.Stat(a, &one) == nil && unix.Stat(b, &other) == nil && one.Dev != other.Dev
}
