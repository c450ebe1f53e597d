package proxy

import (
	"bytes"
	"crypto/rand"
	"io"
	"net"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// forEachRelay runs test on a session of the platform's relay and of the portable one.
func forEachRelay(t *testing.T, test func(t *testing.T, r *rig, client, server *net.TCPConn)) {
	for name, custom := range map[string]relay{"native": nil, "portable": portableRelay{}} {
		t.Run(name, func(t *testing.T) {
			pg1 := newScriptedServer(t, "pg1")
			r := newRigWithRelay(t, Primary, Config{}, ledBy(pg1.Server), custom)
			client, server := r.open(pg1)
			test(t, r, client, server)
			r.awaitStats(func(s Stats) bool { return s.Sessions == 0 })
		})
	}
}

func TestRelayCopiesMoreThanTheSocketsBuffer(t *testing.T) {
	data := make([]byte, 16<<20)
	_, _ = rand.Read(data)
	forEachRelay(t, func(t *testing.T, _ *rig, client, server *net.TCPConn) {
		for _, conn := range []*net.TCPConn{client, server} {
			go func() {
				_, err := conn.Write(data)
				assert.NoError(t, err)
				assert.NoError(t, conn.CloseWrite())
			}()
		}
		// One direction must finish, including its half-close, while the other is blocked.
		for _, conn := range []*net.TCPConn{server, client} {
			got, err := io.ReadAll(conn)
			require.NoError(t, err)
			require.True(t, bytes.Equal(data, got))
		}
	})
}

func TestRelayPassesOnTheLastDataAndTheReset(t *testing.T) {
	forEachRelay(t, func(t *testing.T, _ *rig, client, server *net.TCPConn) {
		_, err := io.WriteString(server, "FATAL")
		require.NoError(t, err)
		reset(server)
		got, err := io.ReadAll(client)
		assert.Equal(t, "FATAL", string(got))
		assert.Error(t, err)
	})
}

func TestRelayEndsASessionWhoseClientLeavesDuringAResult(t *testing.T) {
	forEachRelay(t, func(t *testing.T, _ *rig, client, server *net.TCPConn) {
		require.NoError(t, client.Close())
		_, err := io.CopyN(server, rand.Reader, 1<<30)
		assert.Error(t, err)
	})
}

func TestRelayResetsOnClose(t *testing.T) {
	forEachRelay(t, func(t *testing.T, r *rig, client, server *net.TCPConn) {
		pass(t, client, server, "query")
		require.NoError(t, r.Close())
		requireReset(t, client)
		requireReset(t, server)
	})
}
