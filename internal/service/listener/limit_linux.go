package listener

import "syscall"

// maxConnections returns how many clients the proxy may serve. Each takes two file descriptors, and together they get half of
// the process's. Otherwise anyone who can connect could keep the agent from renewing its lease.
func maxConnections() int {
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		return minConnectionLimit
	}
	return int(min(max(files.Cur/4, 1), maxConnectionLimit))
}

const (
	minConnectionLimit = 256 // for the lowest usual limit of 1024 descriptors
	// maxConnectionLimit bounds the memory that clients can make the agent use.
	maxConnectionLimit = 10000
)
