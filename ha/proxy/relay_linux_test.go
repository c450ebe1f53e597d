package proxy

import (
	"io"
	"net"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// dropPackets makes the peer of conn see a machine that has failed.
func dropPackets(t *testing.T, conn *net.TCPConn) {
	raw, err := conn.SyscallConn()
	require.NoError(t, err)
	dropAll := &unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
	require.NoError(t, raw.Control(func(fd uintptr) {
		err = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, dropAll)
	}))
	if err == unix.EPERM {
		t.Skip("this kernel requires CAP_NET_ADMIN for a filter on a TCP socket")
	}
	require.NoError(t, err)
}

func TestOnlyADeadPeerIsUnresponsive(t *testing.T) {
	pg1 := newScriptedServer(t, "pg1")
	r := newRig(t, Primary, Config{}, ledBy(pg1.Server))
	native, err := r.relay()
	require.NoError(t, err)

	blocked, _ := r.open(pg1)
	require.NoError(t, blocked.SetWriteDeadline(time.Now().Add(500*time.Millisecond)))
	_, err = blocked.Write(make([]byte, 64<<20))
	require.ErrorIs(t, err, os.ErrDeadlineExceeded)

	client, server := r.open(pg1)
	dropPackets(t, server)
	_, err = io.WriteString(client, "query")
	require.NoError(t, err)

	r.awaitStats(func(s Stats) bool {
		for _, l := range native.(*epollRelay).loops {
			l.abortUnresponsive(300 * time.Millisecond)
		}
		return s.Sessions < 2
	})
	requireReset(t, client)
	require.Equal(t, 1, r.Stats(Primary).Sessions)
}
