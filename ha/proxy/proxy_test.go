package proxy

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/pg/pgwire"
)

func TestFailoverResetsSessionsAndHoldsNewOnes(t *testing.T) {
	pg1, pg2 := newScriptedServer(t, "pg1"), newScriptedServer(t, "pg2")
	r := newRig(t, Primary, Config{}, ledBy(pg1.Server))
	client, server := r.open(pg1)
	unanswered := r.send(sslPacket)
	pg1.expect(t, sslPacket)

	r.source.set(Topology{Term: "2", Leader: "pg2"})
	requireReset(t, client)
	requireReset(t, server)
	r.awaitStats(func(s Stats) bool { return s.Held == 1 })

	r.source.set(ledBy(pg2.Server))
	pass(t, pg2.expect(t, sslPacket), unanswered, "S")
	assert.Equal(t, Stats{Servers: []Server{pg2.Server}, Sessions: 1, Connected: 2, Reset: 1}, r.Stats(Primary))
}

func TestSwitchoverKeepsSessionsUntilTheLeaseIsReleased(t *testing.T) {
	pg1 := newScriptedServer(t, "pg1")
	r := newRig(t, Primary, Config{}, ledBy(pg1.Server))
	client, server := r.open(pg1)

	r.source.set(Topology{Term: "another term", Leader: "pg1"})
	r.awaitStats(func(s Stats) bool { return len(s.Servers) == 0 })
	assert.Zero(t, r.Stats(Primary).Reset)
	pass(t, server, client, "the outcome of the last statement")

	r.source.set(Topology{Term: "another term"})
	requireReset(t, client)
}

func TestConnectionThatAServerTurnsAwayIsRepeated(t *testing.T) {
	pg1 := newScriptedServer(t, "pg1")
	r := newRig(t, Primary, Config{}, ledBy(pg1.Server))
	client := r.send(sslPacket)
	require.NoError(t, pg1.expect(t, sslPacket).Close())

	server := pg1.expect(t, sslPacket)
	pass(t, server, client, "N")
	pass(t, client, server, string(startupPacket))
	_, err := server.Write(pgwire.ErrorResponse("FATAL", "57P03", "the database system is shutting down"))
	require.NoError(t, err)

	pass(t, pg1.expect(t, startupPacket), client, string(pgwire.ErrorResponse("FATAL", "28000", "any other error reaches the client")))
}

func TestListensOnlyWhileItCanServe(t *testing.T) {
	pg1 := newScriptedServer(t, "pg1")
	r := newRig(t, Primary, Config{Hold: 500 * time.Millisecond}, ledBy(pg1.Server))
	refused := func() bool {
		conn, err := net.Dial("tcp", r.address)
		if err == nil {
			_ = conn.Close()
		}
		return errors.Is(err, syscall.ECONNREFUSED)
	}

	require.NoError(t, pg1.listener.Close())
	requireReset(t, r.send(startupPacket))
	assert.EqualValues(t, 1, r.Stats(Primary).Expired)
	require.Eventually(t, refused, patience, 5*time.Millisecond)

	listener, err := listenTCP(t.Context(), pg1.Address)
	require.NoError(t, err)
	defer listener.Close()
	pg1.listener = listener
	require.Eventually(t, func() bool { return !refused() }, patience, 5*time.Millisecond)
	r.open(pg1)
}

func TestPlainCancelRequestReachesEveryCandidateAndIsNeverHeld(t *testing.T) {
	pg2, pg3 := newScriptedServer(t, "pg2"), newScriptedServer(t, "pg3")
	r := newRig(t, Read, Config{}, Topology{})
	_, err := r.send(cancelPacket).Read(make([]byte, 1))
	require.ErrorIs(t, err, io.EOF)

	r.source.set(Topology{Standbys: []Server{pg2.Server}})
	r.open(pg2)
	r.source.set(Topology{Standbys: []Server{pg3.Server}})
	r.awaitStats(func(s Stats) bool { return s.Servers[0].Name == "pg3" })
	r.send(cancelPacket)
	pg2.expect(t, cancelPacket)
	pg3.expect(t, cancelPacket)
}

func TestEncryptedConnectionsOfAClientShareAStandby(t *testing.T) {
	pg2, pg3 := newScriptedServer(t, "pg2"), newScriptedServer(t, "pg3")
	for spread, second := range map[bool]*scriptedServer{false: pg2, true: pg3} {
		r := newRig(t, Read, Config{SpreadSessions: spread}, Topology{Standbys: []Server{pg2.Server}})
		client := r.send(sslPacket)
		pass(t, pg2.expect(t, sslPacket), client, "S")

		r.source.set(Topology{Standbys: []Server{pg2.Server, pg3.Server}})
		r.awaitStats(func(s Stats) bool { return len(s.Servers) == 2 })
		client = r.send(sslPacket)
		pass(t, second.expect(t, sslPacket), client, "S")
		if !spread {
			r.open(pg3)
		}
		require.NoError(t, r.Close())
	}
}

func TestReadsAvoidAnUnreachableStandby(t *testing.T) {
	pg1, pg2 := newScriptedServer(t, "pg1"), newScriptedServer(t, "pg2")
	require.NoError(t, pg2.listener.Close())
	newRig(t, Read, Config{ReadFallback: true}, ledBy(pg1.Server, pg2.Server)).open(pg1)
}

func TestAdmitRefusesBeforeTheServerReceivesAnything(t *testing.T) {
	pg1 := newScriptedServer(t, "pg1")
	admit := func(client, source netip.Addr, server Server) error {
		assert.Equal(t, "127.0.0.1", client.String())
		assert.Equal(t, "127.0.0.1", source.String())
		assert.Equal(t, pg1.Server, server)
		return errors.New("rule 3 trusts the member")
	}
	r := newRig(t, Primary, Config{Admit: admit}, ledBy(pg1.Server))
	response, err := io.ReadAll(r.send(startupPacket))
	require.NoError(t, err)
	assert.Contains(t, string(response), "C28000")
	assert.NotContains(t, string(response), "rule 3")
	assert.EqualValues(t, 1, r.Stats(Primary).Refused)

	server, err := pg1.listener.Accept()
	require.NoError(t, err)
	defer server.Close()
	received, err := io.ReadAll(server)
	require.NoError(t, err)
	assert.Empty(t, received)
}

func TestAdmitCanRequestAnotherConnection(t *testing.T) {
	pg1 := newScriptedServer(t, "pg1")
	var calls atomic.Int32
	admit := func(netip.Addr, netip.Addr, Server) error {
		if calls.Add(1) == 1 {
			return ErrRedial
		}
		return nil
	}
	newRig(t, Primary, Config{Admit: admit}, ledBy(pg1.Server)).send(startupPacket)
	for _, want := range []int{0, len(startupPacket)} {
		server, err := pg1.listener.Accept()
		require.NoError(t, err)
		defer server.Close()
		received, _ := io.ReadFull(server, make([]byte, len(startupPacket)))
		assert.Equal(t, want, received)
	}
}

func TestLimitsConnections(t *testing.T) {
	pg1 := newScriptedServer(t, "pg1")
	r := newRig(t, Primary, Config{MaxConnections: 1}, ledBy(pg1.Server))
	awaitClients := func(n int64) {
		require.Eventually(t, func() bool { return r.clients.Load() == n }, patience, time.Millisecond)
	}
	silent := r.send(nil)
	awaitClients(1)
	if surplus, err := net.Dial("tcp", r.address); err == nil { // The reset may arrive before the dial returns.
		defer surplus.Close()
		requireReset(t, surplus.(*net.TCPConn))
	}
	require.NoError(t, silent.Close())
	awaitClients(0)
	r.open(pg1)
	r.source.set(Topology{Term: "next", Leader: "pg2"})
	awaitClients(0)
}

func TestDoesNotForwardToItself(t *testing.T) {
	r := newRig(t, Primary, Config{}, Topology{})
	r.source.set(ledBy(Server{Name: "pg1", Address: r.address}))
	requireReset(t, r.send(startupPacket))
}

func TestRejectsOtherProtocols(t *testing.T) {
	requireReset(t, newRig(t, Primary, Config{}, Topology{}).send(pgwire.Packet("GET / HTTP/1.1\r\n\r\n")))
}

func TestCloseResetsHeldConnections(t *testing.T) {
	r := newRig(t, Primary, Config{}, Topology{})
	client := r.send(startupPacket)
	r.awaitStats(func(s Stats) bool { return s.Held == 1 })
	require.NoError(t, r.Close())
	requireReset(t, client)
	_, err := r.DialContext(t.Context(), "tcp", "")
	assert.ErrorIs(t, err, ErrClosed)
	_, err = r.Listen(Primary, "127.0.0.1:0")
	assert.ErrorIs(t, err, ErrClosed)
}

func TestDialContext(t *testing.T) {
	pg1 := newScriptedServer(t, "pg1")
	r := newRig(t, Primary, Config{}, ledBy(pg1.Server))
	dial := func(network, address string, p pgwire.Packet) net.Conn {
		conn, err := r.DialContext(t.Context(), network, address)
		require.NoError(t, err)
		t.Cleanup(func() { _ = conn.Close() })
		_, err = conn.Write(p)
		require.NoError(t, err)
		return conn
	}
	conn := dial("tcp", "ignored:5432", startupPacket)
	server := pg1.expect(t, startupPacket)

	r.source.set(Topology{Term: "1", Leader: "pg1"})
	r.awaitStats(func(s Stats) bool { return len(s.Servers) == 0 })
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	_, err := r.DialContext(ctx, "tcp", "ignored:5432")
	assert.ErrorIs(t, err, context.DeadlineExceeded)
	dial(conn.RemoteAddr().Network(), conn.RemoteAddr().String(), cancelPacket)
	pg1.expect(t, cancelPacket)

	r.source.set(Topology{Term: "2", Leader: "pg2"})
	requireReset(t, server)
	_, err = conn.Read(make([]byte, 1))
	assert.ErrorIs(t, err, net.ErrClosed)
}
