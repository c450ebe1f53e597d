package proxy

import (
	"context"
	"net"
)

// bufferSize is the most that a relay reads at once.
const bufferSize = 64 << 10

// A relay copies data between clients and servers.
type relay interface {
	// forward takes over both connections and copies in both directions. It passes the end of one direction on as a
	// half-close. It closes the connections when both directions have ended, resets them when one fails, t refuses data or
	// ctx is canceled, and then calls done. It may return before that.
	forward(ctx context.Context, client, server *net.TCPConn, t *traffic, done func())
}
