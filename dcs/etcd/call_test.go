//make:test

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
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/internal/hedged"
)

// behaviour is what an endpoint does with one call. It may use sending to say that the server has the request.
type behaviour func(ctx context.Context) (string, error)

// sending marks the request of ctx as sent.
func sending(ctx context.Context) {
	if s, ok := ctx.Value(sentKey{}).(*atomic.Bool); ok {
		s.Store(true)
	}
}

func answers(text string) behaviour {
	return func(ctx context.Context) (string, error) { sending(ctx); return text, nil }
}

// fails fails before it is sent.
func fails(context.Context) (string, error) { return "", status.Error(codes.Unavailable, "fake") }

// breaks fails after it was sent.
func breaks(err error) behaviour {
	return func(ctx context.Context) (string, error) { sending(ctx); return "", err }
}

// silent has the request and never answers.
func silent(ctx context.Context) (string, error) { sending(ctx); <-ctx.Done(); return "", ctx.Err() }

// hole does not even take the request.
func hole(ctx context.Context) (string, error) { <-ctx.Done(); return "", ctx.Err() }

// fake is a Store whose endpoints behave as said. Nothing listens there.
func fake(t *testing.T, behave ...behaviour) (s *Store,
	do func(context.Context, *endpoint, *clientv3.Client) (string, error), calls *[8]atomic.Int64) {
	t.Helper()
	var c Config
	c.Prefix, c.UseProxies = "/x", true
	for i := range behave {
		c.Endpoints = append(c.Endpoints, fmt.Sprintf("127.0.0.1:%d", i+1)) // ports of nobody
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

// How gRPC's errors are judged, and what is noted as sent, decides what becomes of a call; the rest is package
// hedged's.
func TestRun(t *testing.T) {
	gone := status.Error(codes.Unavailable, "the connection broke")
	http := status.Error(codes.Unimplemented, "HTTP")
	for _, c := range []struct {
		name   string
		manner hedged.Manner
		behave []behaviour
		want   string
		kind   error  // of the error; nil for none
		not    error  // what the error must not be
		words  string // in the error
		calls  []int64
	}{
		{name: "the first answers", manner: hedged.Once, behave: []behaviour{answers("a"), answers("b")}, want: "a",
			calls: []int64{1, 0}},
		{name: "the first refuses connections", manner: hedged.Once, behave: []behaviour{fails, answers("b")},
			want: "b", calls: []int64{1, 1}},
		{name: "once, the first breaks after sending", manner: hedged.Once,
			behave: []behaviour{breaks(gone), answers("b")}, kind: dcs.ErrUnknown,
			words: "the connection broke", calls: []int64{1, 0}},
		{name: "once, the first is dead after sending", manner: hedged.Once, behave: []behaviour{silent, answers("b")},
			kind: dcs.ErrUnknown, calls: []int64{1, 0}},
		{name: "once, the first takes no connection", manner: hedged.Once, behave: []behaviour{hole, answers("b")},
			want: "b", calls: []int64{1, 1}},
		{name: "fenced, refused at once", manner: hedged.Fenced,
			behave: []behaviour{breaks(dcs.ErrConflict), answers("b")}, kind: dcs.ErrConflict, not: dcs.ErrUnknown,
			words: "http://127.0.0.1:1", calls: []int64{1, 0}},
		{name: "fenced, the first breaks, the second meets it", manner: hedged.Fenced,
			behave: []behaviour{breaks(gone), breaks(dcs.ErrConflict)}, kind: dcs.ErrUnknown,
			not: dcs.ErrConflict, words: "perhaps because of the first attempt", calls: []int64{1, 1}},
		{name: "barred everywhere", manner: hedged.Reading, behave: []behaviour{breaks(http), breaks(http)},
			words: "does not speak the API of etcd", calls: []int64{1, 1}},
		{name: "barred at one", manner: hedged.Reading, behave: []behaviour{breaks(http), answers("b")}, want: "b"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s, do, calls := fake(t, c.behave...)
			ctx, cancel := context.WithTimeout(context.Background(), 600*time.Millisecond)
			defer cancel()
			got, err := run(ctx, s, c.manner, do)
			if got != c.want {
				t.Errorf("got %q, %v, want %q", got, err, c.want)
			}
			if (err == nil) != (c.want != "") || c.kind != nil && !errors.Is(err, c.kind) ||
				c.not != nil && errors.Is(err, c.not) {
				t.Errorf("the error is %v, want the kind %v and not %v", err, c.kind, c.not)
			}
			if err != nil && !strings.Contains(err.Error(), c.words) {
				t.Errorf("the error is %q, want %q in it", err, c.words)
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
	s, _, _ := fake(t, silent, silent)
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
		{func() { p.members([]string{"http://127.0.0.1:2", "http://127.0.0.1:3"}) }, "1 2 3"},
		{func() { p.leave(p.list()[0], hedged.ErrSlow) }, "2 3 1"},
		{func() { p.members([]string{"http://127.0.0.1:4"}) }, "2 1 4"},
		{func() { p.members(nil) }, "2 1"},
		{func() { p.leave(&endpoint{pool: p, left: make(chan struct{})}, hedged.ErrSlow) }, "2 1"},
	} {
		step.do()
		if got := urls(); got != step.want {
			t.Errorf("the endpoints are %s, want %s", got, step.want)
		}
	}
	first, left := p.first()
	p.leave(first, hedged.ErrSlow)
	select {
	case <-left:
	default:
		t.Error("who watches at an endpoint does not learn that it is left")
	}
}

// Another cluster is refused, unless all endpoints of the configuration are of it.
func TestIdentify(t *testing.T) {
	s, _, _ := fake(t, silent, silent)
	s.pool.members([]string{"http://127.0.0.1:3"})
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
		err := step.e.identify(nil, &pb.ResponseHeader{ClusterId: step.cluster})
		if (err == nil) != step.ok {
			t.Errorf("step %d: %s answers for cluster %d: %v", i, step.e.url, step.cluster, err)
		}
		for _, sent := range []bool{false, true} {
			v, _ := classify(err, sent)
			if want := map[bool]hedged.Verdict{false: hedged.Barred, true: hedged.Unknown}[sent]; err != nil &&
				v != want {
				t.Errorf("sent %v: verdict %d, want %d", sent, v, want)
			}
		}
	}
}

// An answer from the past is refused, unless all endpoints of the configuration insist.
func TestAdvance(t *testing.T) {
	s, _, _ := fake(t, silent, silent)
	s.pool.members([]string{"http://127.0.0.1:3"})
	list := s.pool.list()
	one, two, found := list[0], list[1], list[2]
	for i, step := range []struct {
		e         *endpoint
		seen, got int64
		ok        bool
		newest    int64
	}{
		{one, 0, 5, true, 5}, {two, 5, 5, true, 5}, {two, 5, 9, true, 9},
		{one, 5, 6, true, 9}, // asked before 9 was known
		{one, 9, 8, false, 9}, {one, 9, 8, false, 9}, {two, 9, 10, true, 10}, {one, 10, 8, false, 10},
		{two, 10, 8, false, 10}, {one, 10, 11, true, 11}, // one is well again
		{two, 11, 8, false, 11}, {one, 11, 3, false, 11}, {found, 11, 3, false, 11}, {found, 11, 3, false, 11},
		{one, 11, 3, true, 3},
		{two, 3, 3, true, 3}, {one, 3, 2, false, 3},
	} {
		if err := step.e.advance(step.seen, step.got); (err == nil) != step.ok || s.pool.newest() != step.newest {
			t.Errorf("step %d: %v, newest %d; want accepted %v, newest %d", i, err, s.pool.newest(), step.ok,
				step.newest)
		}
	}
	if v, _ := classify(&staleError{1, 2}, true); v != hedged.Unknown {
		t.Errorf("verdict %d, want unknown", v)
	}
}
