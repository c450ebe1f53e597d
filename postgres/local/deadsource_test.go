//go:build linux

package local

import (
	"context"
	"io"
	"net"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/postgres"
)

// TestSourceLosesPower checks that pg_rewind and pg_basebackup notice a source that has vanished without closing its
// connections, long before Config.CopyIdle.
func TestSourceLosesPower(t *testing.T) {
	diverged, source, _, _ := divergeWithUnarchivedWAL(t, nil)
	empty := newRig(t, "15", nil)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	rewindSource, cloneSource := vanishingSource(t, source.source()), vanishingSource(t, source.source())
	var rewindErr, cloneErr error
	var copies sync.WaitGroup
	copies.Go(func() { rewindErr = diverged.Rewind(ctx, rewindSource, nil) })
	copies.Go(func() { cloneErr = empty.Clone(ctx, cloneSource, nil) })
	copies.Wait()
	require.ErrorContains(t, rewindErr, "Connection timed out")
	require.ErrorContains(t, cloneErr, "Connection timed out")
}

// vanishingSource returns a proxy for a source. Once the source has sent 4 MB on one connection, the proxy discards all
// packets of its clients, including TCP keepalives.
func vanishingSource(t *testing.T, source postgres.Source) postgres.Source {
	config := net.ListenConfig{KeepAlive: -1}
	config.SetMultipathTCP(false) // It lacks the socket option that dropAllPackets needs.
	listener, err := config.Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	powered, losePower := context.WithCancel(t.Context())
	t.Cleanup(losePower)
	context.AfterFunc(powered, func() { _ = listener.Close() })
	address := net.JoinHostPort(source.Host, strconv.Itoa(source.Port))
	forward := func(client *net.TCPConn) {
		defer func() { _ = client.Close() }()
		server, err := net.Dial("tcp", address)
		if err != nil {
			return
		}
		context.AfterFunc(powered, func() {
			_ = server.Close()
			dropAllPackets(t, client)
		})
		go func() { _, _ = io.Copy(server, client) }()
		if _, err := io.CopyN(client, server, 4<<20); err == nil {
			losePower()
		}
		if powered.Err() != nil {
			<-t.Context().Done()
		}
	}
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go forward(client.(*net.TCPConn))
		}
	}()
	source.Port = listener.Addr().(*net.TCPAddr).Port
	return source
}

// dropAllPackets makes a socket discard every packet. It first waits until its data is acknowledged, because retransmissions
// would show the peer that it is alive.
func dropAllPackets(t *testing.T, conn *net.TCPConn) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return
	}
	_ = raw.Control(func(fd uintptr) {
		for tick := time.Tick(time.Millisecond); t.Context().Err() == nil; <-tick {
			if queued, _ := unix.IoctlGetInt(int(fd), unix.SIOCOUTQ); queued == 0 {
				break
			}
		}
		assert.NoError(t, unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_MINTTL, 255))
	})
}
