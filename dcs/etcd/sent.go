package etcd

import (
	"context"
	"sync/atomic"

	"google.golang.org/grpc/stats"
)

// requestSentKey is the context key of the flag that says whether a request may have reached the server. gRPC reports,
// before the call returns, that it has written the request to the connection. Without that report the server cannot have
// received it, whatever the error.
type requestSentKey struct{}

// withRequestSentFlag returns a context that sets sent when its request is written.
func withRequestSentFlag(ctx context.Context, sent *atomic.Bool) context.Context {
	return context.WithValue(ctx, requestSentKey{}, sent)
}

// requestSentStatsHandler sets the flag in a request's context when gRPC reports the write.
type requestSentStatsHandler struct{}

var _ stats.Handler = requestSentStatsHandler{}

// TagRPC implements stats.Handler.
func (requestSentStatsHandler) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context {
	return ctx
}

// HandleRPC implements stats.Handler.
func (requestSentStatsHandler) HandleRPC(ctx context.Context, event stats.RPCStats) {
	if _, ok := event.(*stats.OutPayload); !ok {
		return
	}
	if s, ok := ctx.Value(requestSentKey{}).(*atomic.Bool); ok {
		s.Store(true)
	}
}

// TagConn implements stats.Handler.
func (requestSentStatsHandler) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context {
	return ctx
}

// HandleConn implements stats.Handler.
func (requestSentStatsHandler) HandleConn(context.Context, stats.ConnStats) {}
