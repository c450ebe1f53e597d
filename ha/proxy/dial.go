package proxy

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"time"
)

// sessionNetwork is the network of a dialed connection's remote address. pgx sends a cancel request by passing that
// network and address to its dial function, which tells the request apart from a new session.
const sessionNetwork = "pgregent-session"

// DialContext connects to the primary. It can be used as the DialFunc of pgx. It waits up to Config.Hold for a primary
// and then returns an error that wraps ErrNoServer. The connection is closed when its server is no longer the leader.
//
// The network and the address are ignored, unless they are those of the RemoteAddr of a connection that the Proxy has
// dialed. DialContext then connects to the same server at once, as a cancel request requires.
func (p *Proxy) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	return p.routers[Primary].dial(ctx, network, address)
}

// DialReadContext is like DialContext for the route Read. It balances every connection, whether encrypted or not.
func (p *Proxy) DialReadContext(ctx context.Context, network, address string) (net.Conn, error) {
	return p.routers[Read].dial(ctx, network, address)
}

func (r *router) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if network == sessionNetwork {
		conn, err := dialTCP(ctx, address)
		if err != nil {
			return nil, err
		}
		return conn, nil
	}
	req := request{deadline: time.Now().Add(r.config.Hold)}
	for {
		s, conn, err := r.connect(ctx, req)
		if err != nil {
			return nil, fmt.Errorf("wait for a server of the %v route: %w", r.route, err)
		}
		if c := r.adopt(s, conn); c != nil {
			return c, nil
		}
	}
}

// DialStandby connects to the given server at once, such as [Topology.Candidate]. If that becomes the primary, the connection is then
// treated like one from DialContext.
func (p *Proxy) DialStandby(ctx context.Context, server Server) (net.Conn, error) {
	conn, err := dialTCP(ctx, server.Address)
	if err != nil {
		return nil, err
	}
	r := p.routers[Primary]
	r.mu.Lock()
	s := r.attach(r.backendOf(server), netip.Addr{})
	s.established = true // The topology does not list the server for this route, which ends every other session that is not.
	r.mu.Unlock()
	if c := r.adopt(s, conn); c != nil {
		return c, nil
	}
	return nil, ErrClosed
}

// adopt establishes s for a connection that the program uses itself. It returns nil if the attempt has been abandoned.
func (r *router) adopt(s *session, conn *net.TCPConn) *dialedConn {
	if !r.establish(s, false) {
		_ = conn.Close()
		r.release(s)
		return nil
	}
	context.AfterFunc(s.ctx, func() { reset(conn) })
	c := &dialedConn{TCPConn: conn, traffic: &s.traffic, release: func() { r.release(s) }}
	c.superviseServer(s.ctx)
	return c
}

type dialedConn struct {
	*net.TCPConn
	traffic *traffic
	release func()
}

// superviseServer ends the connection if the server stops acknowledging data before ctx is done.
func (c *dialedConn) superviseServer(ctx context.Context) {
	time.AfterFunc(checkInterval, func() {
		switch {
		case ctx.Err() != nil:
		case isUnresponsive(c.TCPConn):
			c.release()
		default:
			c.superviseServer(ctx)
		}
	})
}

func (c *dialedConn) Read(data []byte) (int, error) {
	n, err := c.TCPConn.Read(data)
	c.traffic.record(false, n)
	return n, err
}

func (c *dialedConn) Write(data []byte) (int, error) {
	if !c.traffic.record(true, len(data)) {
		reset(c.TCPConn)
		c.release()
	}
	return c.TCPConn.Write(data)
}

func (c *dialedConn) RemoteAddr() net.Addr { return sessionAddr{c.TCPConn.RemoteAddr()} }

func (c *dialedConn) Close() error {
	defer c.release()
	return c.TCPConn.Close()
}

type sessionAddr struct{ net.Addr }

func (sessionAddr) Network() string { return sessionNetwork }
