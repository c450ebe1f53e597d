package server

import (
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// peerTimeout is how long a peer's machine may leave TCP segments unacknowledged before the connection is closed.
//
// A connection that survives a partition is useless until TCP retransmits, and the interval doubles up to two minutes. A closed
// one is dialed again at once. Only the kernel has to respond in time, so a peer that is merely slow is not affected.
const peerTimeout = 3 * time.Second

// setPeerTimeouts applies peerTimeout to the TCP connections of this process, except those of etcd's clients, which detect
// failures themselves. It must be called regularly, and also takes effect on a connection that is already stalled.
//
// etcd has no hook for the sockets that it dials, and its own read timeout does not apply to them, so they are found by their
// file descriptors. If one is closed and reused meanwhile, another socket gets the timeout, which does no harm.
func setPeerTimeouts(clientPort int) {
	entries, _ := os.ReadDir("/proc/self/fd")
	for _, entry := range entries {
		fd, _ := strconv.Atoi(entry.Name())
		current, err := unix.GetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT)
		if isNewTCPSocket := err == nil && current == 0; !isNewTCPSocket || !isPeerConnection(fd, clientPort) {
			continue
		}
		// The receiving end of a raft stream sends nothing, so it needs keepalives to notice that the other end is gone.
		_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1)
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPIDLE, 1)
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPINTVL, 1)
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(peerTimeout.Milliseconds()))
	}
}

// isPeerConnection reports whether a socket is connected, and not to the client port. A socket that is listening or still
// connecting is left for later, because Go sets its own keepalives on a new connection.
func isPeerConnection(fd, clientPort int) bool {
	if _, err := unix.Getpeername(fd); err != nil {
		return false
	}
	switch local, _ := unix.Getsockname(fd); local := local.(type) {
	case *unix.SockaddrInet4:
		return local.Port != clientPort
	case *unix.SockaddrInet6:
		return local.Port != clientPort
	}
	return false
}
