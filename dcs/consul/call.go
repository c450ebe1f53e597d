package consul

import (
	"context"
	"sync/atomic"

	"github.com/hashicorp/consul/api"

	"github.com/pgregent/pgregent/dcs/internal/hedged"
)

// hedgedCall makes a hedged call (see package hedged) and returns by the deadline of ctx. After a slow call it closes
// idle connections, which may be dead too.
func hedgedCall[R any](ctx context.Context, s *Store, m hedged.RetryPolicy, do func(context.Context, *api.Client) (R, error)) (R,
	error) {
	caller := &hedged.Caller[*endpoint]{Endpoints: s.pool.All, Deprioritize: s.pool.Deprioritize, StoreContext: s.ctx,
		OnSlowResponse: func() { s.pool.transport.Load().CloseIdleConnections() },
		Timeout:        s.config.Timeout}
	return hedged.Do(ctx, caller, m, func(ctx context.Context, e *endpoint, sent *atomic.Bool) (R, hedged.Verdict,
		error) {
		n := requestTrace{sent: sent}
		result, err := do(n.attachTo(ctx), e.client.Load())
		v, why := classifyError(err, sent.Load(), int(n.status.Load()))
		return result, v, why
	})
}
