package agent

import "golang.org/x/sys/unix"

// onDifferentFileSystems reports whether both paths exist and are on different file systems.
func onDifferentFileSystems(a, b string) bool {
	var one, other unix.Stat_t
	return unix.Stat(a, &one) == nil && unix.Stat(b, &other) == nil && one.Dev != other.Dev
}
