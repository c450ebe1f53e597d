package proxy

import (
	"cmp"
	"io"
	"log/slog"
	"net"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/pg/pgwire"
)

// patience bounds every wait in the tests of the data path.
const patience = 20 * time.Second

var (
	startupPacket = pgwire.NewPacket(3<<16, "user\x00app\x00\x00")
	sslPacket     = pgwire.NewPacket(pgwire.SSLRequestCode, "")
	cancelPacket  = pgwire.NewPacket(pgwire.CancelRequestCode, "pid key ")
)

// manualSource reports the topology that a test sets.
type manualSource struct {
	mu       sync.Mutex
	topology Topology
	outdated chan struct{}
}

func (m *manualSource) Topology() (Topology, <-chan struct{}) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.topology, m.outdated
}

func (m *manualSource) set(topology Topology) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.topology = topology
	close(m.outdated)
	m.outdated = make(chan struct{})
}

// scriptedServer is a TCP server whose side of each connection the test plays.
type scriptedServer struct {
	Server
	listener *net.TCPListener
}

func newScriptedServer(t *testing.T, name string) *scriptedServer {
	listener, err := listenTCP(t.Context(), "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	return &scriptedServer{Server{Name: name, Address: listener.Addr().String()}, listener}
}

// expect returns the next connection that sends a packet, which must be want.
func (s *scriptedServer) expect(t *testing.T, want pgwire.Packet) *net.TCPConn {
	t.Helper()
	require.NoError(t, s.listener.SetDeadline(time.Now().Add(patience)))
	for {
		conn, err := s.listener.AcceptTCP()
		require.NoError(t, err)
		t.Cleanup(func() { _ = conn.Close() })
		require.NoError(t, conn.SetDeadline(time.Now().Add(patience)))
		if got, err := pgwire.ReadPacket(conn); err == nil {
			require.Equal(t, want, got)
			return conn
		}
	}
}

// ledBy returns the topology of a cluster whose leader accepts writes.
func ledBy(primary Server, standbys ...Server) Topology {
	return Topology{Primary: primary, Leader: primary.Name, Term: "term of " + primary.Name, Standbys: standbys}
}

// rig is a proxy that listens for one route.
type rig struct {
	*Proxy
	t       *testing.T
	source  *manualSource
	route   Route
	address string
}

func newRig(t *testing.T, route Route, config Config, topology Topology) *rig {
	return newRigWithRelay(t, route, config, topology, nil)
}

func newRigWithRelay(t *testing.T, route Route, config Config, topology Topology, custom relay) *rig {
	source := &manualSource{topology: topology, outdated: make(chan struct{})}
	config.Source = source
	config.Log = cmp.Or(config.Log, slog.New(slog.DiscardHandler))
	p, err := New(config)
	require.NoError(t, err)
	t.Cleanup(func() { _ = p.Close() })
	if custom != nil {
		p.relay = func() (relay, error) { return custom, nil }
	}
	addr, err := p.Listen(route, "127.0.0.1:0")
	require.NoError(t, err)
	return &rig{p, t, source, route, addr.String()}
}

// send connects to the proxy and sends p.
func (r *rig) send(p pgwire.Packet) *net.TCPConn {
	r.t.Helper()
	conn, err := dialTCP(r.t.Context(), r.address)
	require.NoError(r.t, err)
	r.t.Cleanup(func() { _ = conn.Close() })
	require.NoError(r.t, conn.SetDeadline(time.Now().Add(patience)))
	_, err = conn.Write(p)
	require.NoError(r.t, err)
	return conn
}

// open returns both ends of a new session, which must reach s.
func (r *rig) open(s *scriptedServer) (client, server *net.TCPConn) {
	r.t.Helper()
	client = r.send(startupPacket)
	server = s.expect(r.t, startupPacket)
	pass(r.t, server, client, "R")
	return client, server
}

func (r *rig) awaitStats(condition func(Stats) bool) {
	r.t.Helper()
	require.Eventually(r.t, func() bool { return condition(r.Stats(r.route)) }, patience, time.Millisecond)
}

// pass checks that text gets from one end of a session to the other.
func pass(t *testing.T, from, to net.Conn, text string) {
	t.Helper()
	_, err := io.WriteString(from, text)
	require.NoError(t, err)
	got := make([]byte, len(text))
	_, err = io.ReadFull(to, got)
	require.NoError(t, err)
	require.Equal(t, text, string(got))
}

func requireReset(t *testing.T, conn net.Conn) {
	t.Helper()
	_, err := conn.Read(make([]byte, 1))
	require.ErrorIs(t, err, syscall.ECONNRESET)
}
