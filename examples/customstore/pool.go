package main

import (
	"context"
	"sync"

	"github.com/jackc/pgx/v5"

	"github.com/pgregent/pgregent/dcs"
)

// pool is a connection pool. Each call uses a connection exclusively.
type pool struct {
	config *pgx.ConnConfig

	mu     sync.Mutex
	idle   []*pgx.Conn
	closed bool
}

func newPool(c *pgx.ConnConfig) *pool { return &pool{config: c} }

// usable returns dcs.ErrClosed after close.
func (p *pool) usable() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return dcs.ErrClosed
	}
	return nil
}

// do calls f with a connection and returns it to the pool if it is still open. If do fails before calling f, nothing
// was sent.
func (p *pool) do(ctx context.Context, f func(*pgx.Conn) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	conn, err := p.take(ctx)
	if err != nil {
		return err
	}
	err = f(conn)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed || conn.IsClosed() {
		drop(conn)
		p.dropIdle() // the other connections are probably broken too
		return err
	}
	p.idle = append(p.idle, conn)
	return err
}

func (p *pool) take(ctx context.Context) (*pgx.Conn, error) {
	p.mu.Lock()
	if p.closed {
		p.mu.Unlock()
		return nil, dcs.ErrClosed
	}
	if last := len(p.idle) - 1; last >= 0 {
		conn := p.idle[last]
		p.idle = p.idle[:last]
		p.mu.Unlock()
		return conn, nil
	}
	p.mu.Unlock()
	return pgx.ConnectConfig(ctx, p.config)
}

// close closes the idle connections. Connections in use are closed when their calls return.
func (p *pool) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	p.dropIdle()
}

func (p *pool) dropIdle() {
	for _, conn := range p.idle {
		drop(conn)
	}
	p.idle = nil
}

// drop closes a connection without the termination message, which could block on an unresponsive server.
func drop(conn *pgx.Conn) {
	_ = conn.PgConn().Conn().Close()
	_ = conn.Close(context.Background()) // only updates pgx's state
}
