// Package faultproxy is a TCP proxy that injects network faults, for tests.
package faultproxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// Mode determines how a Proxy treats traffic.
type Mode int

// The modes of a Proxy.
const (
	// Pass forwards all traffic.
	Pass Mode = iota
	// BlackHole accepts connections and drops all traffic in both directions.
	BlackHole
	// DropReplies forwards requests and drops responses. It is useful only for existing connections, because a new one
	// loses its handshake too.
	DropReplies
	// DropRequests accepts connections, drops requests and forwards what the server sends.
	DropRequests
	// Stall drops all traffic on existing connections without closing them, like a firewall that has lost its state.
	// New connections work.
	Stall
	// HalfClose shuts down the server-to-client direction of existing connections gracefully. Their requests still
	// arrive, and new connections work.
	HalfClose
	// Refuse resets all connections and refuses new ones.
	Refuse
)

// Proxy is a TCP proxy that injects network faults. It does not interpret the traffic, so it also works with TLS.
//
// A connection that has lost bytes is reset when the mode changes, so that no stream continues with a gap.
type Proxy struct {
	t      testing.TB
	target string

	mu         sync.Mutex
	addr       string
	mode       Mode
	faults     Faults
	losses     rand.PCG     // selects the replies that Faults.ReplyLoss loses, with the same seed in every run
	listener   net.Listener // nil while refusing or closed
	conns      map[*proxyConn]struct{}
	closed     bool
	goroutines sync.WaitGroup

	bytesForwarded [2]atomic.Int64 // bytes, in each direction
}

// proxyConn is one connection through the proxy.
type proxyConn struct {
	proxy  *Proxy
	client net.Conn

	// Guarded by proxy.mu.
	server       net.Conn // nil until connected; always nil in BlackHole
	clientClosed bool     // the client has closed its side
	lostBytes    [2]bool  // bytes were lost in this direction, so nothing may follow
	stalled      bool     // the client's side stays open even if the server closes
}

// The directions of traffic on a connection.
const (
	toServer = iota
	toClient
)

// New starts a proxy to the TCP address target, in the mode Pass. It is closed by t.Cleanup.
func New(t testing.TB, target string) *Proxy {
	t.Helper()
	p := &Proxy{t: t, target: target, addr: "127.0.0.1:0", conns: make(map[*proxyConn]struct{})}
	if err := p.listen(); err != nil {
		t.Fatalf("faultproxy: proxy to %s: %v", target, err)
	}
	t.Cleanup(p.Close)
	return p
}

// baseContext returns a context that is never canceled; Close stops everything.
func (p *Proxy) baseContext() context.Context { return context.WithoutCancel(p.t.Context()) }

// Addr returns the host:port for clients to connect to. It does not change.
func (p *Proxy) Addr() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.addr
}

// SetMode changes the mode for existing and new connections. It takes effect immediately, except for bytes already in
// flight.
func (p *Proxy) SetMode(m Mode) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed || m == p.mode {
		return
	}
	p.mode = m
	for l := range p.conns {
		switch {
		case l.lostBytes[toServer] || l.lostBytes[toClient] || m == Refuse:
			l.reset()
		case m == Stall:
			l.lostBytes, l.stalled = [2]bool{true, true}, true
		case m == HalfClose:
			l.lostBytes[toClient] = true
			if tcp, ok := l.client.(*net.TCPConn); ok {
				_ = tcp.CloseWrite()
			}
		}
	}
	switch {
	case m == Refuse && p.listener != nil:
		_ = p.listener.Close()
		p.listener = nil
	case m != Refuse && p.listener == nil:
		p.reopenListener()
	}
}

// Connections returns the number of connections that clients have open. One that the client has closed does not count,
// although the server may keep its side open: Consul does until a blocking query returns, and ZooKeeper while it
// creates a session.
func (p *Proxy) Connections() (n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for l := range p.conns {
		if !l.clientClosed {
			n++
		}
	}
	return n
}

// Traffic returns the bytes forwarded from clients and from the server, including TLS overhead.
func (p *Proxy) Traffic() (sent, received int64) {
	return p.bytesForwarded[toServer].Load(), p.bytesForwarded[toClient].Load()
}

// Close resets all connections and waits for the proxy's goroutines to exit.
func (p *Proxy) Close() {
	p.mu.Lock()
	p.closed = true
	if p.listener != nil {
		_ = p.listener.Close()
		p.listener = nil
	}
	for l := range p.conns {
		l.reset()
	}
	p.mu.Unlock()
	p.goroutines.Wait()
}

// listen starts accepting connections at p.addr and records the assigned port.
func (p *Proxy) listen() error {
	l, err := new(net.ListenConfig).Listen(p.baseContext(), "tcp", p.addr)
	if err != nil {
		return fmt.Errorf("open the proxy's port: %w", err)
	}
	p.listener, p.addr = l, l.Addr().String()
	p.goroutines.Add(1)
	go p.accept(l)
	return nil
}

// reopenListener reopens the port after Refuse. It retries, because an outgoing connection may be using the port briefly.
func (p *Proxy) reopenListener() {
	for end := time.Now().Add(10 * time.Second); ; time.Sleep(10 * time.Millisecond) {
		err := p.listen()
		if err == nil {
			return
		}
		if time.Now().After(end) {
			p.t.Errorf("faultproxy: proxy to %s: another process took the port while it was closed: %v", p.target, err)
			return
		}
	}
}

func (p *Proxy) accept(l net.Listener) {
	defer p.goroutines.Done()
	for {
		c, err := l.Accept()
		if err != nil {
			return // closed
		}
		k := &proxyConn{proxy: p, client: c}
		p.mu.Lock()
		if p.closed || p.mode == Refuse {
			k.reset()
		} else {
			p.conns[k] = struct{}{}
			p.goroutines.Add(1)
			go k.run()
		}
		p.mu.Unlock()
	}
}

// reset resets both sides of the connection, so that neither sees a graceful close. proxy.mu must be held.
func (l *proxyConn) reset() {
	for _, c := range []net.Conn{l.client, l.server} {
		if tcp, ok := c.(*net.TCPConn); ok {
			_ = tcp.SetLinger(0)
			_ = tcp.Close()
		}
	}
}

func (l *proxyConn) run() {
	defer l.proxy.goroutines.Done()
	defer func() {
		l.proxy.mu.Lock()
		defer l.proxy.mu.Unlock()
		delete(l.proxy.conns, l)
		_ = l.client.Close()
		if l.server != nil {
			_ = l.server.Close()
		}
	}()
	if !l.connect() {
		_, _ = io.Copy(io.Discard, l.client) // until a change of the mode resets the connection
		return
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		l.copy(l.client, l.server, toClient)
	}()
	l.copy(l.server, l.client, toServer)
	<-done
}

// connect connects to the server, unless the mode forbids it.
func (l *proxyConn) connect() bool {
	p := l.proxy
	p.mu.Lock()
	blackHole := p.mode == BlackHole
	l.lostBytes = [2]bool{blackHole, blackHole}
	p.mu.Unlock()
	if blackHole {
		return false
	}
	server, err := (&net.Dialer{Timeout: 5 * time.Second}).DialContext(p.baseContext(), "tcp", p.target)
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil {
		l.reset() // the server is down, so close the client's connection too
		return false
	}
	l.server = server
	if _, exists := p.conns[l]; !exists || p.closed || p.mode == Refuse {
		l.reset()
	}
	return true
}

// copy forwards or drops the bytes of one direction until from is closed, and then closes to in the same way.
func (l *proxyConn) copy(to, from net.Conn, direction int) {
	buf := make([]byte, 32<<10)
	delayed := &delayQueue{link: l, to: to, direction: direction}
	defer delayed.flush()
	for {
		n, err := from.Read(buf)
		if err != nil && direction == toServer {
			l.proxy.mu.Lock()
			l.clientClosed = true
			l.proxy.mu.Unlock()
		}
		if n > 0 && l.forwardsOrRecordsLoss(direction) {
			l.proxy.bytesForwarded[direction].Add(int64(n))
			if writeErr := l.forward(to, buf[:n], direction, delayed); writeErr != nil {
				err = writeErr
			}
		}
		if err == nil {
			continue
		}
		if tcp, ok := to.(*net.TCPConn); ok && errors.Is(err, io.EOF) && l.hasLostNoBytes(direction) {
			delayed.flush()
			_ = tcp.CloseWrite() // a graceful close; the other direction may continue
			return
		}
		l.proxy.mu.Lock()
		if !l.stalled || direction == toServer { // a stalled client does not learn that the server has closed
			l.reset()
		}
		l.proxy.mu.Unlock()
		return
	}
}

// forwardsOrRecordsLoss reports whether bytes are currently forwarded, and records a loss if they are not.
func (l *proxyConn) forwardsOrRecordsLoss(direction int) bool {
	l.proxy.mu.Lock()
	defer l.proxy.mu.Unlock()
	switch l.proxy.mode {
	case Pass, Stall, HalfClose: // SetMode has already marked the affected connections
		return !l.lostBytes[direction]
	case DropReplies:
		l.lostBytes[direction] = l.lostBytes[direction] || direction == toClient
	case DropRequests:
		l.lostBytes[direction] = l.lostBytes[direction] || direction == toServer
	default:
		l.lostBytes[direction] = true
	}
	return !l.lostBytes[direction]
}

// hasLostNoBytes reports whether no byte was lost in this direction.
func (l *proxyConn) hasLostNoBytes(direction int) bool {
	l.proxy.mu.Lock()
	defer l.proxy.mu.Unlock()
	return !l.lostBytes[direction]
}
