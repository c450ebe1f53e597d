//go:build !linux

package listener

// maxConnections returns how many clients the proxy may serve. It leaves the agent half of the usual 1024 file descriptors.
func maxConnections() int { return 256 }
