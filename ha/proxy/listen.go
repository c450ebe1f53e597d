package proxy

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"
)

// Listen forwards the connections to a TCP address, given as host:port, along route until Close is called. It returns
// the address that it has bound, without waiting for a server.
//
// When the route has had no server for Config.Hold, the proxy stops listening on the address until it has one again.
func (p *Proxy) Listen(route Route, address string) (net.Addr, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ctx.Err() != nil {
		return nil, ErrClosed
	}
	relay, err := p.relay()
	if err != nil {
		return nil, fmt.Errorf("start forwarding: %w", err)
	}
	listener, err := listenTCP(p.ctx, address)
	if err != nil {
		return nil, err
	}
	r := p.routers[route]
	bound := listener.Addr()
	p.tasks.Go(func() {
		for listener != nil {
			accepting := listener
			p.tasks.Go(func() { p.accept(r, accepting, relay) })
			r.awaitOutage()
			_ = listener.Close()
			listener = r.listenAgain(bound.String())
		}
	})
	return bound, nil
}

func listenTCP(ctx context.Context, address string) (*net.TCPListener, error) {
	config := net.ListenConfig{KeepAliveConfig: keepAlive}
	// Go listens with Multipath TCP by default, which PostgreSQL does not, and whose sockets lack some TCP options.
	config.SetMultipathTCP(false)
	listener, err := config.Listen(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	return listener.(*net.TCPListener), nil
}

// accept serves the connections of listener until it is closed.
func (p *Proxy) accept(r *router, listener *net.TCPListener, relay relay) {
	var logged time.Time
	for {
		client, err := listener.AcceptTCP()
		if err == nil {
			err = p.count(client)
		}
		switch {
		case err == nil:
			p.tasks.Go(func() { r.serve(client, relay, func() { p.clients.Add(-1) }) })
		case errors.Is(err, net.ErrClosed):
			return
		default:
			if time.Since(logged) > time.Minute {
				logged = time.Now()
				r.log.Warn("failed to accept a client connection", "error", err)
			}
			if !errors.Is(err, errTooManyClients) {
				time.Sleep(minBackoff)
			}
		}
	}
}

var errTooManyClients = errors.New("the proxy has reached its limit of connections")

// count adds a new client to p.clients, or resets it if that would exceed the limit.
func (p *Proxy) count(client *net.TCPConn) error {
	if n, limit := p.clients.Add(1), int64(p.config.MaxConnections); limit > 0 && n > limit {
		p.clients.Add(-1)
		reset(client)
		return errTooManyClients
	}
	return nil
}

// awaitOutage returns when the route has had no target for Config.Hold, or the proxy is closed.
func (r *router) awaitOutage() {
	for {
		available, changed := r.available()
		var expired <-chan time.Time
		if !available {
			expired = time.After(r.config.Hold)
		}
		select {
		case <-changed:
		case <-expired:
			return
		case <-r.ctx.Done():
			return
		}
	}
}

// listenAgain listens on address as soon as the route has a target. It returns nil if the proxy is closed first.
func (r *router) listenAgain(address string) *net.TCPListener {
	if r.ctx.Err() != nil {
		return nil
	}
	r.mu.Lock()
	r.logHold()
	r.mu.Unlock()
	r.log.Warn("stopped listening because no server is available", "address", address)
	logged := false
	for {
		available, changed := r.available()
		var retry <-chan time.Time
		if available {
			listener, err := listenTCP(r.ctx, address)
			if err == nil {
				r.log.Info("listening again", "address", address)
				return listener
			}
			if !logged {
				logged = true
				r.log.Warn("failed to listen again", "address", address, "error", err)
			}
			retry = time.After(maxBackoff)
		}
		select {
		case <-changed:
		case <-retry:
		case <-r.ctx.Done():
			return nil
		}
	}
}
