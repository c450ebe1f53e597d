//make:ci

package etcd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/internal/hedged"
)

// behavior is how a fake endpoint handles a call. It calls markSent once the server has received the request.
type behavior func(ctx context.Context) (string, error)

// markSent marks the request of ctx as sent.
func markSent(ctx context.Context) {
	if s, ok := ctx.Value(requestSentKey{}).(*atomic.Bool); ok {
		s.Store(true)
	}
}

func responds(text string) behavior {
	return func(ctx context.Context) (string, error) { markSent(ctx); return text, nil }
}

// fails fails before the request is sent.
func fails(context.Context) (string, error) { return "", status.Error(codes.Unavailable, "fake") }

// breaks fails after the request was sent.
func breaks(err error) behavior {
	return func(ctx context.Context) (string, error) { markSent(ctx); return "", err }
}

// hangs receives the request and never responds.
func hangs(ctx context.Context) (string, error) { markSent(ctx); <-ctx.Done(); return "", ctx.Err() }

// blackHole never receives the request.
func blackHole(ctx context.Context) (string, error) { <-ctx.Done(); return "", ctx.Err() }

// breaksOnce fails the first call after it was sent, and handles later ones with then.
func breaksOnce(err error, then behavior) behavior {
	var called atomic.Bool
	return func(ctx context.Context) (string, error) {
		if called.Swap(true) {
			return then(ctx)
		}
		return breaks(err)(ctx)
	}
}

// fake returns a Store whose endpoints have the given behaviors. No server is involved.
func fake(t *testing.T, behave ...behavior) (s *Store,
	do func(context.Context, *endpoint, *clientv3.Client) (string, error), calls *[8]atomic.Int64) {
	t.Helper()
	var c Config
	c.Prefix, c.UseProxies = "/x", true
	for i := range behave {
		c.Endpoints = append(c.Endpoints, fmt.Sprintf("127.0.0.1:%d", i+1)) // unused ports
	}
	c, err := c.normalize(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	s = newStore(c)
	t.Cleanup(func() { _ = s.Close() })
	calls = new([8]atomic.Int64)
	return s, func(ctx context.Context, e *endpoint, _ *clientv3.Client) (string, error) {
		var i int
		if _, err := fmt.Sscanf(e.url, "http://127.0.0.1:%d", &i); err != nil {
			return "", err
		}
		calls[i-1].Add(1)
		return behave[i-1](ctx)
	}, calls
}

// TestRun covers the classification of gRPC errors and the tracking of sent requests. Package hedged tests the rest.
func TestRun(t *testing.T) {
	gone := status.Error(codes.Unavailable, "the connection broke")
	http := status.Error(codes.Unimplemented, "HTTP")
	for _, c := range []struct {
		name        string
		retryPolicy hedged.RetryPolicy
		behaviors   []behavior
		want        string
		kind        error  // of the error; nil for none
		not         error  // what the error must not be
		words       string // in the error
		calls       []int64
	}{
		{name: "the first responds", retryPolicy: hedged.AtMostOnce, behaviors: []behavior{responds("a"), responds("b")}, want: "a",
			calls: []int64{1, 0}},
		{name: "the first refuses connections", retryPolicy: hedged.AtMostOnce, behaviors: []behavior{fails, responds("b")},
			want: "b", calls: []int64{1, 1}},
		{name: "once, the first breaks after sending", retryPolicy: hedged.AtMostOnce,
			behaviors: []behavior{breaks(gone), responds("b")}, kind: dcs.ErrUnknown,
			words: "the connection broke", calls: []int64{1, 0}},
		{name: "once, the first is dead after sending", retryPolicy: hedged.AtMostOnce, behaviors: []behavior{hangs, responds("b")},
			kind: dcs.ErrUnknown, calls: []int64{1, 0}},
		{name: "once, the first accepts no connection", retryPolicy: hedged.AtMostOnce, behaviors: []behavior{blackHole, responds("b")},
			want: "b", calls: []int64{1, 1}},
		{name: "fenced, refused at once", retryPolicy: hedged.Conditional,
			behaviors: []behavior{breaks(dcs.ErrConflict), responds("b")}, kind: dcs.ErrConflict, not: dcs.ErrUnknown,
			words: "http://127.0.0.1:1", calls: []int64{1, 0}},
		{name: "fenced, the first breaks, the second conflicts with it", retryPolicy: hedged.Conditional,
			behaviors: []behavior{breaks(gone), breaks(dcs.ErrConflict)}, kind: dcs.ErrUnknown,
			not: dcs.ErrConflict, words: "possibly because the first attempt was applied", calls: []int64{1, 1}},
		{name: "a read is repeated at the same endpoint after an election", retryPolicy: hedged.ReadOnly,
			behaviors: []behavior{breaksOnce(rpctypes.ErrLeaderChanged, responds("a")), blackHole}, want: "a", calls: []int64{2, 0}},
		{name: "a read moves on after a second election", retryPolicy: hedged.ReadOnly,
			behaviors: []behavior{breaks(rpctypes.ErrGRPCLeaderChanged), responds("b")}, want: "b", calls: []int64{2, 1}},
		{name: "a write is not repeated after an election", retryPolicy: hedged.AtMostOnce,
			behaviors: []behavior{breaksOnce(rpctypes.ErrLeaderChanged, responds("a")), responds("b")}, kind: dcs.ErrUnknown,
			calls: []int64{1, 0}},
		{name: "all endpoints are misconfigured", retryPolicy: hedged.ReadOnly, behaviors: []behavior{breaks(http), breaks(http)},
			words: "does not implement the etcd v3 API", calls: []int64{1, 1}},
		{name: "one endpoint is misconfigured", retryPolicy: hedged.ReadOnly, behaviors: []behavior{breaks(http), responds("b")}, want: "b"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s, do, calls := fake(t, c.behaviors...)
			ctx, cancel := context.WithTimeout(context.Background(), 600*time.Millisecond)
			defer cancel()
			got, err := hedgedCall(ctx, s, c.retryPolicy, do)
			if got != c.want {
				t.Errorf("got %q, %v, want %q", got, err, c.want)
			}
			if (err == nil) != (c.want != "") || c.kind != nil && !errors.Is(err, c.kind) ||
				c.not != nil && errors.Is(err, c.not) {
				t.Errorf("the error is %v, want the kind %v and not %v", err, c.kind, c.not)
			}
			if err != nil && !strings.Contains(err.Error(), c.words) {
				t.Errorf("the error is %q, want it to contain %q", err, c.words)
			}
			for i, want := range c.calls {
				if n := calls[i].Load(); n != want {
					t.Errorf("endpoint %d got %d calls, want %d", i+1, n, want)
				}
			}
		})
	}
}

func TestMembers(t *testing.T) {
	s, _, _ := fake(t, hangs, hangs)
	p := s.pool
	urls := func() string {
		var all []string
		for _, e := range p.list() {
			all = append(all, strings.TrimPrefix(e.url, "http://127.0.0.1:"))
		}
		return strings.Join(all, " ")
	}
	for _, step := range []struct {
		do   func()
		want string
	}{
		{func() { p.setDiscoveredEndpoints([]string{"http://127.0.0.1:2", "http://127.0.0.1:3"}) }, "1 2 3"},
		{func() { p.deprioritize(p.list()[0], hedged.ErrSlow) }, "2 3 1"},
		{func() { p.setDiscoveredEndpoints([]string{"http://127.0.0.1:4"}) }, "2 1 4"},
		{func() { p.setDiscoveredEndpoints(nil) }, "2 1"},
		{func() { p.deprioritize(&endpoint{pool: p, deprioritized: make(chan struct{})}, hedged.ErrSlow) }, "2 1"},
	} {
		step.do()
		if got := urls(); got != step.want {
			t.Errorf("the endpoints are %s, want %s", got, step.want)
		}
	}
	first, left := p.preferred()
	p.deprioritize(first, hedged.ErrSlow)
	select {
	case <-left:
	default:
		t.Error("a watch is not notified when its endpoint loses its preference")
	}
}

// A different cluster ID is rejected unless all configured endpoints report it.
func TestIdentify(t *testing.T) {
	s, _, _ := fake(t, hangs, hangs)
	s.pool.setDiscoveredEndpoints([]string{"http://127.0.0.1:3"})
	list := s.pool.list()
	one, two, found := list[0], list[1], list[2]
	for i, step := range []struct {
		e       *endpoint
		cluster uint64
		ok      bool
	}{
		{one, 0, true}, {one, 7, true}, {two, 7, true}, {found, 7, true}, {found, 8, false},
		{one, 8, false}, {one, 7, true}, {two, 8, false}, {one, 9, false}, {one, 8, true}, // from here on it is 8
		{two, 8, true}, {found, 8, true}, {two, 7, false}, {found, 7, false}, {one, 8, true},
	} {
		err := step.e.checkClusterID(nil, &pb.ResponseHeader{ClusterId: step.cluster})
		if (err == nil) != step.ok {
			t.Errorf("step %d: %s responds for cluster %d: %v", i, step.e.url, step.cluster, err)
		}
		for _, sent := range []bool{false, true} {
			v, _ := classifyError(err, sent)
			if want := map[bool]hedged.Verdict{false: hedged.Misconfigured, true: hedged.Unknown}[sent]; err != nil &&
				v != want {
				t.Errorf("sent %v: verdict %d, want %d", sent, v, want)
			}
		}
	}
}

// A stale response is rejected unless all configured endpoints keep returning one.
func TestAdvance(t *testing.T) {
	s, _, _ := fake(t, hangs, hangs)
	s.pool.setDiscoveredEndpoints([]string{"http://127.0.0.1:3"})
	list := s.pool.list()
	one, two, found := list[0], list[1], list[2]
	for i, step := range []struct {
		e         *endpoint
		seen, got int64
		ok        bool
		newest    int64
	}{
		{one, 0, 5, true, 5}, {two, 5, 5, true, 5}, {two, 5, 9, true, 9},
		{one, 5, 6, true, 9}, // sent before revision 9 was seen
		{one, 9, 8, false, 9}, {one, 9, 8, false, 9}, {two, 9, 10, true, 10}, {one, 10, 8, false, 10},
		{two, 10, 8, false, 10}, {one, 10, 11, true, 11}, // endpoint one has recovered
		{two, 11, 8, false, 11}, {one, 11, 3, false, 11}, {found, 11, 3, false, 11}, {found, 11, 3, false, 11},
		{one, 11, 3, true, 3},
		{two, 3, 3, true, 3}, {one, 3, 2, false, 3},
	} {
		if err := step.e.rejectStaleRevision(step.seen, step.got); (err == nil) != step.ok || s.pool.highestRevision() != step.newest {
			t.Errorf("step %d: %v, newest %d; want accepted %v, newest %d", i, err, s.pool.highestRevision(), step.ok,
				step.newest)
		}
	}
	if v, _ := classifyError(&staleResponseError{1, 2}, true); v != hedged.Unknown {
		t.Errorf("verdict %d, want unknown", v)
	}
}
