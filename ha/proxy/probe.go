package proxy

import (
	"context"
	"slices"

	"github.com/pgregent/pgregent/internal/sys/osproc"
)

// markUnreachable takes the server that s failed to dial out of the targets, until a probe can connect to it. The
// connections that arrive meanwhile are held or go elsewhere, instead of each waiting for a dial of its own.
func (r *router) markUnreachable(s *session, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	b := s.backend
	if s.ctx.Err() != nil || b.unreachable() {
		return
	}
	r.log.Warn("cannot connect to server", "member", s.server.Name, "address", s.server.Address, "error", err)
	ctx, stop := context.WithCancel(r.ctx)
	b.stopProbe = stop
	go r.probe(ctx, b, s.server)
	r.reconcile()
}

// probe dials server until it succeeds or ctx is canceled. PostgreSQL does not log a connection that sends nothing.
func (r *router) probe(ctx context.Context, b *backend, server Server) {
	for backoff := minBackoff; ; backoff = min(2*backoff, maxBackoff) {
		if osproc.Sleep(ctx, backoff) != nil {
			return
		}
		if conn, err := dialTCP(ctx, server.Address); err == nil {
			_ = conn.Close()
			break
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if ctx.Err() == nil {
		r.log.Info("server is reachable again", "member", server.Name)
		b.endProbe()
		r.reconcile()
	}
}

func (b *backend) endProbe() {
	if b.stopProbe != nil {
		b.stopProbe()
		b.stopProbe = nil
	}
}

func (b *backend) unreachable() bool { return b.stopProbe != nil }

// reachable returns the backends that are not being probed.
func reachable(backends []*backend) []*backend {
	return slices.DeleteFunc(slices.Clone(backends), (*backend).unreachable)
}
