package consul

import (
	"context"
	"sync/atomic"

	"github.com/hashicorp/consul/api"

	"github.com/pgregent/pgregent/dcs/internal/hedged"
)

// run makes a hedged call (see package hedged) and returns by the deadline of ctx. After a slow call it closes idle
// connections, which may be dead too.
func run[R any](ctx context.Context, s *Store, m hedged.RetryPolicy, do func(context.Context, *api.Client) (R, error)) (R,
	error) {
	caller := &hedged.Caller[*endpoint]{List: s.pool.All, Deprioritize: s.pool.Deprioritize, Slow: s.pool.close, Closed: s.ctx,
		Timeout: s.config.Timeout}
	return hedged.Do(ctx, caller, m, func(ctx context.Context, e *endpoint, sent *atomic.Bool) (R, hedged.Verdict,
		error) {
		n := requestTrace{sent: sent}
		result, err := do(n.watch(ctx), e.client.Load())
		v, why := classify(err, sent.Load(), int(n.status.Load()))
		return result, v, why
	})
}
