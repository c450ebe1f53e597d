package pgclient

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// reusingDialer is a dialer that reuses a connection on which the server has declined TLS, as libpq does for
// sslmode=prefer. pgconn would close it and dial again, which costs the server a second backend process, often while
// all clients are reconnecting.
//
// It is safe for concurrent use, because pgconn may dial a cancel request concurrently, even after the connect has
// returned.
type reusingDialer struct {
	dial        pgconn.DialFunc
	mu          sync.Mutex
	parkedConns map[string]net.Conn // by address; nil once connecting has finished
}

func (s *reusingDialer) connect(ctx context.Context, network, address string) (net.Conn, error) {
	if c := s.takeReusable(address); c != nil {
		return c, c.SetDeadline(time.Time{})
	}
	c, err := s.dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return &tlsRefusalDetectingConn{Conn: c, park: func() error { return s.keepForReuse(address, c) }}, nil
}

func (s *reusingDialer) takeReusable(address string) net.Conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.parkedConns[address]
	delete(s.parkedConns, address)
	return c
}

func (s *reusingDialer) keepForReuse(address string, c net.Conn) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.parkedConns == nil {
		return c.Close()
	}
	s.parkedConns[address] = c
	return nil
}

// closeUnused closes the connections that were not reused.
func (s *reusingDialer) closeUnused() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.parkedConns {
		_ = c.Close()
	}
	s.parkedConns = nil
}

// tlsRefusalDetectingConn stays open for reuse if it is closed right after the server has declined TLS.
type tlsRefusalDetectingConn struct {
	net.Conn
	park        func() error
	bytesRead   int
	tlsDeclined atomic.Bool // Close may be called during a Read
}

// Read detects a declined SSLRequest, which pgconn reads as a single byte (PostgreSQL documentation, "SSL Session
// Encryption").
func (a *tlsRefusalDetectingConn) Read(b []byte) (int, error) {
	n, err := a.Conn.Read(b)
	isFirstByte := err == nil && a.bytesRead == 0 && len(b) == 1 && n == 1
	a.tlsDeclined.Store(isFirstByte && b[0] == 'N')
	a.bytesRead += n
	return n, err
}

func (a *tlsRefusalDetectingConn) Close() error {
	if a.tlsDeclined.Swap(false) {
		return a.park()
	}
	return a.Conn.Close()
}
