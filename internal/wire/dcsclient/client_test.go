package dcsclient_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/memory"
	"github.com/pgregent/pgregent/internal/testing/faultydcs"
	"github.com/pgregent/pgregent/internal/wire/dcsclient"
)

// open returns a Client backed by an in-memory store.
func open() *dcsclient.Client {
	return dcsclient.New(faultydcs.NewServer(memory.NewManualClock()).Open("p"))
}

func TestClientErrorsNameTheOperation(t *testing.T) {
	c := open()
	ctx := t.Context()
	ses, err := c.OpenSession(ctx, time.Second)
	if err != nil {
		t.Fatal(err)
	}
	if err := ses.Close(ctx); err != nil {
		t.Fatal(err)
	}
	two := dcs.Txn{If: []dcs.Cond{{Key: "lease", Version: 9}},
		Then: []dcs.Op{dcs.Put("lease", nil), dcs.Put("leader", nil)}}
	_, conflict := c.Commit(ctx, two)
	_, lost := c.Commit(ctx, dcs.Txn{Then: []dcs.Op{dcs.PutSession("leader", nil, ses.ID())}})
	_, onlyIf := c.Commit(ctx, dcs.Txn{If: []dcs.Cond{{Key: "config", Version: 9}}})
	_, malformed := c.Commit(ctx, dcs.Txn{Then: []dcs.Op{dcs.Put("/x", nil)}})
	renew := ses.Renew(ctx)
	ended, cancel := context.WithCancel(ctx)
	cancel()
	_, cancelled := c.Commit(ended, two)
	_, read := c.Read(ended)
	_, watch := c.Watch(ended, "a", "b")
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	_, closed := c.Read(ctx)
	for _, test := range []struct {
		err    error
		kind   error
		prefix string
	}{
		{conflict, dcs.ErrConflict, "dcs: commit lease,leader: "},
		{lost, dcs.ErrSessionLost, "dcs: commit leader: "},
		{onlyIf, dcs.ErrConflict, "dcs: commit config: "},
		{malformed, dcs.ErrMalformed, "dcs: commit /x: "},
		{renew, dcs.ErrSessionLost, "dcs: renew " + ses.ID() + ": "},
		{cancelled, context.Canceled, "dcs: commit lease,leader: "},
		{read, context.Canceled, "dcs: read: "},
		{watch, context.Canceled, "dcs: watch a,b: "},
		{closed, dcs.ErrClosed, "dcs: read: "},
	} {
		if !errors.Is(test.err, test.kind) || !strings.HasPrefix(test.err.Error(), test.prefix) {
			t.Errorf("got %q, want %q and the kind %q", test.err, test.prefix, test.kind)
		}
		if errors.Is(test.err, dcs.ErrUnknown) {
			t.Errorf("%q must not be ErrUnknown", test.err)
		}
	}
}

// contextIgnoringStore blocks every call until respond is closed.
type contextIgnoringStore struct {
	dcs.Store
	respond chan struct{}
}

func (d contextIgnoringStore) Read(context.Context) (dcs.Snapshot, error) {
	<-d.respond
	return dcs.Snapshot{}, nil
}

func (d contextIgnoringStore) Commit(context.Context, dcs.Txn) (dcs.Result, error) {
	<-d.respond
	return dcs.Result{}, nil
}

func (d contextIgnoringStore) Watch(context.Context, ...string) (<-chan struct{}, error) {
	<-d.respond
	return nil, nil
}

func (d contextIgnoringStore) OpenSession(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
	<-d.respond
	return d.Store.OpenSession(context.WithoutCancel(ctx), ttl)
}

// oneSecond returns a context that ends after a second.
func oneSecond(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	t.Cleanup(cancel)
	return ctx
}

// A call returns on time with the right error, whether or not the backend honors its context.
func TestClientCallsReturnOnTime(t *testing.T) {
	for _, ignores := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) { callsEndInTime(t, ignores) })
	}
}

func callsEndInTime(t *testing.T, ignores bool) {
	t.Helper()
	mem := faultydcs.NewServer(memory.NewManualClock()).Open("p")
	var s dcs.Store = mem
	mem.Inject(faultydcs.Hang, 0)
	if ignores {
		respond := make(chan struct{})
		defer synctest.Wait()
		defer close(respond)
		mem.Clear()
		s = contextIgnoringStore{mem, respond}
	}
	c := dcsclient.New(s)
	calls := map[dcsclient.Call]func(context.Context) error{
		dcsclient.CallRead:        func(ctx context.Context) error { _, err := c.Read(ctx); return err },
		dcsclient.CallCommit:      func(ctx context.Context) error { _, err := c.Commit(ctx, dcs.Txn{}); return err },
		dcsclient.CallWatch:       func(ctx context.Context) error { _, err := c.Watch(ctx); return err },
		dcsclient.CallOpenSession: func(ctx context.Context) error { _, err := c.OpenSession(ctx, time.Minute); return err },
	}
	for call, do := range calls {
		start := time.Now()
		err := do(oneSecond(t))
		if took := time.Since(start); took < time.Second || took > time.Second+10*time.Millisecond {
			t.Errorf("%s took %v", call, took)
		}
		mayHaveHappened := call == dcsclient.CallCommit || call == dcsclient.CallOpenSession
		if errors.Is(err, dcs.ErrUnknown) != mayHaveHappened {
			t.Errorf("%s: %v", call, err)
		}
		if !errors.Is(err, context.DeadlineExceeded) && (call != dcsclient.CallWatch || !errors.Is(err, context.Canceled)) {
			t.Errorf("%s: %v, want the cause to be the deadline", call, err)
		}
		if got := c.Stats().Calls[call].Abandoned; (got == 1) != ignores {
			t.Errorf("%s: %d abandoned", call, got)
		}
	}
}

// A session that arrives after OpenSession was abandoned is closed instead of lingering for its TTL.
func TestClientClosesALateSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := faultydcs.NewServer(memory.NewManualClock())
		respond := make(chan struct{})
		c := dcsclient.New(contextIgnoringStore{srv.Open("p"), respond})
		if _, err := c.OpenSession(oneSecond(t), time.Minute); !errors.Is(err, dcs.ErrUnknown) {
			t.Fatalf("OpenSession: %v", err)
		}
		close(respond)
		synctest.Wait()
		if srv.ExpireSession("session-1") {
			t.Error("the late session is still open")
		}
	})
}

func TestClientStats(t *testing.T) { synctest.Test(t, testClientStats) }

func testClientStats(t *testing.T) {
	mem := faultydcs.NewServer(memory.NewManualClock()).Open("p")
	c := dcsclient.New(slowCommitStore{mem})
	ctx := t.Context()
	txn := dcs.Txn{If: []dcs.Cond{{Key: "k"}}, Then: []dcs.Op{dcs.Put("k", nil)}}
	for range 3 {
		_, _ = c.Commit(ctx, txn) // done, conflict, conflict
	}
	mem.Inject(faultydcs.LoseReply, 1)
	_, _ = c.Commit(ctx, txn)
	mem.Inject(faultydcs.Refuse, 1)
	_, _ = c.Commit(ctx, txn)
	_, _ = c.Commit(ctx, dcs.Txn{Then: []dcs.Op{dcs.Put("", nil)}})
	s := c.Stats().Calls[dcsclient.CallCommit]
	for outcome, want := range map[dcsclient.Outcome]uint64{
		dcsclient.OutcomeDone: 1, dcsclient.OutcomeConflict: 2, dcsclient.OutcomeUnknown: 1, dcsclient.OutcomeFailed: 2,
		dcsclient.OutcomeSessionLost: 0,
	} {
		if got, ok := s.Outcomes[outcome]; got != want || !ok {
			t.Errorf("%s: %d, want %d", outcome, got, want)
		}
	}
	l := s.Latency
	if countCalls(l) != 5 || l.Sum != 15*time.Millisecond || len(l.Counts) != len(l.Bounds)+1 {
		t.Errorf("latency: %+v", l)
	}
	for i, bound := range l.Bounds {
		if bound >= 3*time.Millisecond {
			if l.Counts[i] != 5 {
				t.Errorf("the bucket up to %v has %d calls, want all 5", bound, l.Counts[i])
			}
			break
		}
	}
	if n := countCalls(c.Stats().Calls[dcsclient.CallRead].Latency); n != 0 {
		t.Errorf("%d reads were counted", n)
	}
}

// countCalls returns the number of calls in a histogram.
func countCalls(l dcsclient.Latency) (n uint64) {
	for _, c := range l.Counts {
		n += c
	}
	return n
}

// slowCommitStore takes 3 ms for each Commit.
type slowCommitStore struct{ dcs.Store }

func (s slowCommitStore) Commit(ctx context.Context, txn dcs.Txn) (dcs.Result, error) {
	<-time.After(3 * time.Millisecond)
	return s.Store.Commit(ctx, txn)
}

// lateReplyStore returns err from Commit once the context is done.
type lateReplyStore struct {
	dcs.Store
	err error
}

func (a lateReplyStore) Commit(ctx context.Context, _ dcs.Txn) (dcs.Result, error) {
	<-ctx.Done()
	return dcs.Result{}, a.err
}

// After the context is done, a success or a rejection is definite. Any other error is an unknown outcome.
func TestClientClassifiesLateReplies(t *testing.T) {
	for _, test := range []struct {
		backendErr error
		unknown    bool
	}{
		{nil, false},
		{dcs.ErrConflict, false},
		{dcs.ErrSessionLost, false},
		{dcs.ErrTooLarge, false},
		{dcs.ErrClosed, false},
		{dcs.ErrUnknown, true},
		{context.DeadlineExceeded, true},
		{errors.New("connection reset"), true},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := dcsclient.New(lateReplyStore{open(), test.backendErr})
			_, err := c.Commit(oneSecond(t), dcs.Txn{Then: []dcs.Op{dcs.Put("k", nil)}})
			if errors.Is(err, dcs.ErrUnknown) != test.unknown || !errors.Is(err, test.backendErr) {
				t.Errorf("the backend returned %v, the Client %v", test.backendErr, err)
			}
		})
	}
}

// slowWatchStore delays Watch and then succeeds or returns err. It reports the context that it received.
type slowWatchStore struct {
	dcs.Store
	delay time.Duration
	err   error
	got   chan context.Context // a channel, because an abandoned call is not synchronized with the test
}

func (w slowWatchStore) Watch(ctx context.Context, keys ...string) (<-chan struct{}, error) {
	w.got <- ctx
	<-time.After(w.delay)
	if w.err != nil {
		return nil, w.err
	}
	return w.Store.Watch(context.WithoutCancel(ctx), keys...)
}

// A watch that fails or is set up too late does not leak: its context is canceled and no channel is returned.
func TestClientCancelsFailedWatch(t *testing.T) {
	for name, w := range map[string]slowWatchStore{
		"failed":           {err: errors.New("no")},
		"just too late":    {delay: time.Second + 5*time.Millisecond},
		"much too late":    {delay: time.Minute},
		"failed, too late": {delay: time.Minute, err: errors.New("no")},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w.Store, w.got = open(), make(chan context.Context, 1)
				c := dcsclient.New(w)
				ch, err := c.Watch(oneSecond(t), "k")
				if err == nil || ch != nil {
					t.Errorf("Watch returned a channel: %v, and the error %v", ch != nil, err)
				}
				if ctx := <-w.got; ctx.Err() == nil {
					t.Error("the context of the watch did not end")
				}
				<-time.After(time.Hour)
			})
		})
	}
}
