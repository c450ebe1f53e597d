package etcd

import (
	"context"
	"errors"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pgregent/pgregent/dcs/internal/hedged"
)

// hedgedCall makes a hedged call (see package hedged) and returns by the deadline of ctx.
func hedgedCall[R any](ctx context.Context, s *Store, m hedged.RetryPolicy,
	do func(context.Context, *endpoint, *clientv3.Client) (R, error)) (R, error) {
	caller := &hedged.Caller[*endpoint]{Endpoints: s.pool.list, Deprioritize: s.pool.deprioritize, Probe: probeEndpoint, StoreContext: s.ctx,
		Timeout: s.config.Timeout}
	r, err := hedged.Do(ctx, caller, m, func(ctx context.Context, e *endpoint, sent *atomic.Bool) (R, hedged.Verdict,
		error) {
		result, fresh, err := attemptAtEndpoint(ctx, e, sent, do)
		if m == hedged.ReadOnly && errors.Is(rpctypes.Error(err), rpctypes.ErrLeaderChanged) {
			// etcd aborts pending reads after an election, so repeat the read at the same endpoint. That endpoint knows
			// the new etcd leader, whereas the next one may be the failed leader, where the read would hang.
			result, fresh, err = attemptAtEndpoint(ctx, e, sent, do)
		}
		v, why := classifyError(err, sent.Load())
		if v == hedged.Misconfigured && !fresh && !sent.Load() {
			v = hedged.Failed // an older connection may have used certificates that were replaced since
		}
		return result, v, why
	})
	if err == nil {
		s.refreshMemberListIfDue()
	}
	return r, err
}

// attemptAtEndpoint makes one attempt, with a token if needed. If the token is rejected, the request was not applied,
// so it is repeated once with a new token. fresh reports whether the attempt created the connection.
func attemptAtEndpoint[R any](ctx context.Context, e *endpoint, sent *atomic.Bool,
	do func(context.Context, *endpoint, *clientv3.Client) (R, error)) (result R, fresh bool, err error) {
	cl, fresh, err := e.connect()
	if err != nil {
		return result, fresh, err
	}
	defer func() {
		if status.Code(err) == codes.Unavailable && !sent.Load() {
			e.discardClient(cl) // the connection could not be established
		}
	}()
	t := e.pool.tokens
	known, err := t.ensureToken(ctx, cl)
	if err != nil {
		return result, fresh, err
	}
	for again := false; ; again = true {
		sent.Store(false)
		err = e.verifyClusterIDOnFirstUse(ctx, cl)
		if err == nil {
			result, err = do(withRequestSentFlag(ctx, sent), e, cl)
		}
		if again || !t.hasUser() || !isTokenRejected(err) {
			return result, fresh, err
		}
		if err := t.renew(ctx, cl, known); err != nil {
			return result, fresh, err
		}
	}
}

// probeEndpoint probes an endpoint with a request that it can serve without a leader.
func probeEndpoint(ctx context.Context, e *endpoint) bool {
	cl, _, err := e.connect()
	if err != nil {
		return false
	}
	_, err = pb.NewKVClient(cl.ActiveConnection()).Range(ctx,
		&pb.RangeRequest{Key: []byte{0}, Serializable: true, CountOnly: true})
	switch status.Code(err) {
	case codes.Unavailable, codes.DeadlineExceeded, codes.Canceled:
		return false
	}
	return true // an error response also shows that the server is alive
}
