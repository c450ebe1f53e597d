package proxy

import (
	"context"
	"io"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/pgregent/pgregent/internal/pg/pgwire"
)

// cancelTimeout bounds the delivery of a cancel request. pgJDBC delays the result of the query until it is delivered.
const cancelTimeout = time.Second

// forwardCancel sends a cancel request to every server that may have its session, and waits until they have processed
// it. TLS may have hidden the session's key from the proxy, and a server ignores a key that it did not issue. The
// targets are included because a load balancer may have sent the session through another proxy.
func (r *router) forwardCancel(request pgwire.Packet) {
	var deliveries sync.WaitGroup
	r.mu.Lock()
	r.stats.CancelRequests++
	for _, b := range r.backends {
		if len(b.sessions) == 0 && !slices.Contains(r.targets, b) {
			continue
		}
		s := r.attach(b, netip.Addr{})
		deliveries.Go(func() {
			defer r.release(s)
			deliverCancel(s.ctx, s.server.Address, request)
		})
	}
	r.mu.Unlock()
	deliveries.Wait()
}

// deliverCancel sends request to one server. The protocol has no way to report a failure to the client.
func deliverCancel(ctx context.Context, address string, request pgwire.Packet) {
	ctx, cancel := context.WithTimeout(ctx, cancelTimeout)
	defer cancel()
	conn, err := dialTCP(ctx, address)
	if err != nil {
		return
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	if _, err := conn.Write(request); err == nil {
		// The server closes the connection after it has signaled the backend. A client that continued earlier could
		// have its next query canceled.
		_, _ = io.Copy(io.Discard, conn)
	}
}
