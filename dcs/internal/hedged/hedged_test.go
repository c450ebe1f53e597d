package hedged_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/internal/hedged"
)

// behavior is how a fake endpoint handles an attempt. It sets sent when the server has received the request.
type behavior func(ctx context.Context, sent *atomic.Bool) (string, error)

// Errors of the fake endpoints; see classify.
var (
	errGone          = errors.New("the connection broke")
	errNoListener    = errors.New("connection refused")
	errWrongProtocol = errors.New("it does not speak this protocol")
)

func classify(err error, sent bool) hedged.Verdict {
	switch {
	case err == nil:
		return hedged.Done
	case errors.Is(err, dcs.ErrConflict), errors.Is(err, dcs.ErrSessionLost):
		return hedged.Refused
	case errors.Is(err, errWrongProtocol):
		return hedged.Misconfigured
	case sent:
		return hedged.Unknown
	}
	return hedged.Failed
}

func responds(text string) behavior {
	return func(_ context.Context, sent *atomic.Bool) (string, error) { sent.Store(true); return text, nil }
}

// fails fails before the request is sent.
func fails(context.Context, *atomic.Bool) (string, error) { return "", errNoListener }

// breaks fails after the request was sent.
func breaks(err error) behavior {
	return func(_ context.Context, sent *atomic.Bool) (string, error) { sent.Store(true); return "", err }
}

// hangs receives the request and never responds.
func hangs(ctx context.Context, sent *atomic.Bool) (string, error) {
	sent.Store(true)
	<-ctx.Done()
	return "", ctx.Err()
}

// blackHole never receives the request.
func blackHole(ctx context.Context, _ *atomic.Bool) (string, error) {
	<-ctx.Done()
	return "", ctx.Err()
}

// slow responds after a delay.
func slow(d time.Duration, then behavior) behavior {
	return func(ctx context.Context, sent *atomic.Bool) (string, error) {
		sent.Store(true)
		select {
		case <-time.After(d):
			return then(ctx, sent)
		case <-ctx.Done():
			return "", ctx.Err()
		}
	}
}

// sequence uses the next behavior for each attempt and repeats the last.
func sequence(list ...behavior) behavior {
	var n atomic.Int64
	return func(ctx context.Context, sent *atomic.Bool) (string, error) {
		return list[min(int(n.Add(1)), len(list))-1](ctx, sent)
	}
}

// endpoint is a numbered fake endpoint.
type endpoint int

func (e endpoint) String() string { return fmt.Sprintf("http://127.0.0.1:%d", int(e)) }

// store is a list of fake endpoints in order of preference.
type store struct {
	hedged.Caller[endpoint]
	close     context.CancelFunc
	behaviors []behavior
	calls     [8]atomic.Int64

	mu    sync.Mutex
	order []endpoint
}

func fake(behave ...behavior) *store {
	s := &store{behaviors: behave}
	for i := range behave {
		s.order = append(s.order, endpoint(i+1))
	}
	closed, cancel := context.WithCancel(context.Background())
	s.close = cancel
	s.Caller = hedged.Caller[endpoint]{Endpoints: s.list, Deprioritize: s.leave, StoreContext: closed, Timeout: time.Second,
		Probe: func(ctx context.Context, _ endpoint) bool { <-ctx.Done(); return false }}
	return s
}

func (s *store) list() []endpoint {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.order)
}

func (s *store) leave(e endpoint, _ error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.Index(s.order, e)
	s.order = append(slices.Delete(s.order, i, i+1), e)
}

func (s *store) run(ctx context.Context, m hedged.RetryPolicy) (string, error) {
	return hedged.Do(ctx, &s.Caller, m, func(ctx context.Context, e endpoint, sent *atomic.Bool) (string,
		hedged.Verdict, error) {
		s.calls[e-1].Add(1)
		text, err := s.behaviors[e-1](ctx, sent)
		return text, classify(err, sent.Load()), err
	})
}

func TestDo(t *testing.T) {
	const limit = 600 * time.Millisecond
	for _, c := range []struct {
		name        string
		retryPolicy hedged.RetryPolicy
		behaviors   []behavior
		want        string
		kind        error         // of the error; nil for none
		not         error         // what the error must not be
		words       string        // in the error
		within      time.Duration // at most
		after       time.Duration // at least
		calls       []int64       // of each endpoint; -1 for any number
	}{
		{name: "the first responds", retryPolicy: hedged.AtMostOnce, behaviors: []behavior{responds("a"), responds("b")}, want: "a",
			within: 100 * time.Millisecond, calls: []int64{1, 0}},
		{name: "the first refuses connections", retryPolicy: hedged.AtMostOnce, behaviors: []behavior{fails, responds("b")},
			want:   "b",
			within: 100 * time.Millisecond, calls: []int64{1, 1}},
		{name: "all refuse connections for a while", retryPolicy: hedged.AtMostOnce, want: "b", within: limit,
			calls:     []int64{2, 2},
			behaviors: []behavior{sequence(fails), sequence(fails, responds("b"))}},
		{name: "reading, the first is unresponsive", retryPolicy: hedged.ReadOnly, behaviors: []behavior{hangs, responds("b")},
			want:  "b",
			after: 150 * time.Millisecond, within: 350 * time.Millisecond, calls: []int64{1, 1}},
		{name: "reading, two are unresponsive", retryPolicy: hedged.ReadOnly, behaviors: []behavior{hangs, hangs, responds("c")},
			want: "c", within: 550 * time.Millisecond, calls: []int64{1, 1, 1}},
		{name: "reading, all are unresponsive", retryPolicy: hedged.ReadOnly, behaviors: []behavior{hangs, hangs},
			kind: context.DeadlineExceeded, not: dcs.ErrUnknown,
			words: "http://127.0.0.1:2: no response", after: limit, within: limit + 50*time.Millisecond,
			calls: []int64{-1, -1}},
		{name: "the deadline interrupts a retry", retryPolicy: hedged.Idempotent, behaviors: []behavior{sequence(breaks(errGone), hangs)},
			kind: dcs.ErrUnknown, words: "the connection broke", after: limit, within: limit + 50*time.Millisecond},
		{name: "reading, the second attempt succeeds", retryPolicy: hedged.ReadOnly,
			behaviors: []behavior{sequence(hangs, responds("a")), hangs}, want: "a",
			after: 350 * time.Millisecond, within: 550 * time.Millisecond, calls: []int64{2, 1}},
		{name: "reading, the first breaks", retryPolicy: hedged.ReadOnly, behaviors: []behavior{breaks(errGone), responds("b")},
			want: "b", within: 100 * time.Millisecond, calls: []int64{1, 1}},
		{name: "once, the first breaks after sending", retryPolicy: hedged.AtMostOnce,
			behaviors: []behavior{breaks(errGone), responds("b")}, kind: dcs.ErrUnknown,
			words: "the connection broke", within: 100 * time.Millisecond, calls: []int64{1, 0}},
		{name: "once, the first is dead after sending", retryPolicy: hedged.AtMostOnce, behaviors: []behavior{hangs, responds("b")},
			kind: dcs.ErrUnknown, within: 450 * time.Millisecond, calls: []int64{1, 0}},
		{name: "once, the first accepts no connection", retryPolicy: hedged.AtMostOnce, behaviors: []behavior{blackHole, responds("b")},
			want: "b", within: 350 * time.Millisecond, calls: []int64{1, 1}},
		{name: "once, no endpoint accepts a connection", retryPolicy: hedged.AtMostOnce, behaviors: []behavior{blackHole},
			kind: context.DeadlineExceeded, not: dcs.ErrUnknown, within: limit + 50*time.Millisecond,
			calls: []int64{-1}},
		{name: "again, the first is unresponsive", retryPolicy: hedged.Idempotent, behaviors: []behavior{hangs, responds("b")}, want: "b",
			within: 350 * time.Millisecond, calls: []int64{1, 1}},
		{name: "again, all break", retryPolicy: hedged.Idempotent, behaviors: []behavior{breaks(errGone), breaks(errGone)},
			kind: dcs.ErrUnknown, within: limit + 50*time.Millisecond, calls: []int64{-1, -1}},
		{name: "again, refused by the second", retryPolicy: hedged.Idempotent,
			behaviors: []behavior{hangs, breaks(dcs.ErrSessionLost)}, kind: dcs.ErrSessionLost, not: dcs.ErrUnknown,
			within: 350 * time.Millisecond},
		{name: "fenced, refused at once", retryPolicy: hedged.Conditional,
			behaviors: []behavior{breaks(dcs.ErrConflict), responds("b")}, kind: dcs.ErrConflict, not: dcs.ErrUnknown,
			words: "http://127.0.0.1:1", within: 100 * time.Millisecond, calls: []int64{1, 0}},
		{name: "fenced, the first is unresponsive", retryPolicy: hedged.Conditional, behaviors: []behavior{hangs, responds("b")},
			want: "b", within: 350 * time.Millisecond},
		{name: "fenced, the first breaks, the second conflicts with it", retryPolicy: hedged.Conditional,
			behaviors: []behavior{breaks(errGone), breaks(dcs.ErrConflict)}, kind: dcs.ErrUnknown, not: dcs.ErrConflict,
			words: "possibly because the first attempt was applied", within: 100 * time.Millisecond, calls: []int64{1, 1}},
		{name: "fenced, the first is unresponsive, the second conflicts with it", retryPolicy: hedged.Conditional,
			behaviors: []behavior{hangs, breaks(dcs.ErrConflict)}, kind: dcs.ErrUnknown, not: dcs.ErrConflict,
			within: limit + 50*time.Millisecond, calls: []int64{1, 1}},
		{name: "fenced, the second conflicts with the first, which then responds", retryPolicy: hedged.Conditional, want: "a",
			within:    450 * time.Millisecond,
			behaviors: []behavior{slow(300*time.Millisecond, responds("a")), breaks(dcs.ErrConflict)}},
		{name: "fenced, the second conflicts with the first, which then breaks", retryPolicy: hedged.Conditional, kind: dcs.ErrUnknown,
			not:       dcs.ErrConflict,
			behaviors: []behavior{slow(300*time.Millisecond, breaks(errGone)), breaks(dcs.ErrConflict)},
			within:    350 * time.Millisecond, calls: []int64{1, 1}},
		{name: "fenced, both are refused, so neither has caused it", retryPolicy: hedged.Conditional, kind: dcs.ErrConflict,
			not:       dcs.ErrUnknown,
			behaviors: []behavior{slow(300*time.Millisecond, breaks(dcs.ErrConflict)), breaks(dcs.ErrConflict)},
			within:    350 * time.Millisecond, calls: []int64{1, 1}},
		{name: "reading, the first is unresponsive, the second recovers", retryPolicy: hedged.ReadOnly,
			behaviors: []behavior{hangs, sequence(fails, responds("b"))},
			want:      "b", after: 350 * time.Millisecond, within: 550 * time.Millisecond, calls: []int64{1, 2}},
		{name: "all endpoints are misconfigured", retryPolicy: hedged.ReadOnly, behaviors: []behavior{breaks(errWrongProtocol), breaks(errWrongProtocol)},
			words: "does not speak this protocol", within: 100 * time.Millisecond, calls: []int64{1, 1}},
		{name: "one endpoint is misconfigured", retryPolicy: hedged.ReadOnly, behaviors: []behavior{breaks(errWrongProtocol), responds("b")},
			want: "b", within: 100 * time.Millisecond},
	} {
		bubble(t, c.name, func(t *testing.T) {
			s := fake(c.behaviors...)
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			start := time.Now()
			got, err := s.run(ctx, c.retryPolicy)
			took := time.Since(start)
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
			if took > c.within || took < c.after {
				t.Errorf("took %v, want %v to %v", took, c.after, c.within)
			}
			for i, want := range c.calls {
				if n := s.calls[i].Load(); want >= 0 && n != want {
					t.Errorf("endpoint %d got %d calls, want %d", i+1, n, want)
				}
			}
		})
	}
}

// The next call goes to the endpoint that responded.
func TestDoPrefersResponsiveEndpoint(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		s := fake(hangs, responds("b"))
		for range 3 {
			ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
			if got, err := s.run(ctx, hedged.ReadOnly); got != "b" {
				t.Errorf("got %q, %v", got, err)
			}
			cancel()
		}
		if n := s.calls[0].Load(); n != 1 {
			t.Errorf("the unresponsive endpoint got %d calls, want 1", n)
		}
	})
}

func TestDoCancellation(t *testing.T) {
	bubble(t, "a canceled context", func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := fake(hangs).run(ctx, hedged.AtMostOnce); !errors.Is(err, context.Canceled) ||
			errors.Is(err, dcs.ErrUnknown) {
			t.Error(err)
		}
	})
	for _, m := range []hedged.RetryPolicy{hedged.ReadOnly, hedged.AtMostOnce} {
		bubble(t, fmt.Sprintf("closed during the call, mode %d", m), func(t *testing.T) {
			s := fake(hangs)
			time.AfterFunc(50*time.Millisecond, s.close)
			start := time.Now()
			_, err := s.run(t.Context(), m)
			if !errors.Is(err, dcs.ErrClosed) || errors.Is(err, dcs.ErrUnknown) != (m == hedged.AtMostOnce) ||
				time.Since(start) > time.Second {
				t.Errorf("%v after %v", err, time.Since(start))
			}
			if _, err := s.run(t.Context(), m); !errors.Is(err, dcs.ErrClosed) {
				t.Errorf("after Close: %v", err)
			}
		})
	}
	bubble(t, "a context without a deadline", func(t *testing.T) {
		s := fake(hangs)
		s.Timeout = 50 * time.Millisecond
		if _, err := s.run(t.Context(), hedged.AtMostOnce); !errors.Is(err, dcs.ErrUnknown) {
			t.Error(err)
		}
	})
}

// bubble runs a subtest with a fake clock.
func bubble(t *testing.T, name string, f func(*testing.T)) {
	t.Run(name, func(t *testing.T) { synctest.Test(t, f) })
}

func TestRetryPolicyOf(t *testing.T) {
	cond := func(key string, v dcs.Version) []dcs.Cond { return []dcs.Cond{{Key: key, Version: v}} }
	for _, c := range []struct {
		name string
		txn  dcs.Txn
		want hedged.RetryPolicy
	}{
		{"a put", dcs.Txn{Then: []dcs.Op{dcs.Put("k", nil)}}, hedged.AtMostOnce},
		{"a put if absent", dcs.Txn{If: cond("k", dcs.Absent), Then: []dcs.Op{dcs.Put("k", nil)}}, hedged.AtMostOnce},
		{"a put if another key is at a version", dcs.Txn{If: cond("l", 7), Then: []dcs.Op{dcs.Put("k", nil)}},
			hedged.AtMostOnce},
		{"a put at a version", dcs.Txn{If: cond("k", 7), Then: []dcs.Op{dcs.Put("k", nil)}}, hedged.Conditional},
		{"a delete at a version", dcs.Txn{If: cond("k", 7), Then: []dcs.Op{dcs.Delete("k"), dcs.Put("l", nil)}},
			hedged.Conditional},
		{"nothing", dcs.Txn{If: cond("k", 7)}, hedged.Idempotent},
	} {
		if got := hedged.RetryPolicyOf(c.txn); got != c.want {
			t.Errorf("%s: mode %d, want %d", c.name, got, c.want)
		}
	}
}
