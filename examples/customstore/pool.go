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

	mu        sync.Mutex
	idleConns []*pgx.Conn
	closed    bool
}

func newPool(c *pgx.ConnConfig) *pool { return &pool{config: c} }

// checkOpen returns dcs.ErrClosed after close.
func (p *pool) checkOpen() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return dcs.ErrClosed
	}
	return nil
}

// withConn calls f with a connection and returns it to the pool if it is still open. If withConn fails before calling
// f, nothing was sent.
func (p *pool) withConn(ctx context.Context, f func(*pgx.Conn) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	conn, err := p.acquire(ctx)
	if err != nil {
		return err
	}
	err = f(conn)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed || conn.IsClosed() {
		closeAbruptly(conn)
		p.closeIdle() // the other connections are probably broken too
		return err
	}
	p.idleConns = append(p.idleConns, conn)
	return err
}

func (p *pool) acquire(ctx context.Context) (*pgx.Conn, error) {
	p.mu.Lock()
	if p.closed {
		p.mu.Unlock()
		return nil, dcs.ErrClosed
	}
	if last := len(p.idleConns) - 1; last >= 0 {
		conn := p.idleConns[last]
		p.idleConns = p.idleConns[:last]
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
	p.closeIdle()
}

func (p *pool) closeIdle() {
	for _, conn := range p.idleConns {
		closeAbruptly(conn)
	}
	p.idleConns = nil
}

// closeAbruptly closes a connection without the termination message, which could block on an unresponsive server.
func closeAbruptly(conn *pgx.Conn) {
	_ = conn.PgConn().Conn().Close()
	_ = conn.Close(context.Background()) // only updates pgx's state
}
