package dcstest

import (
	"context"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/memory"
	"github.com/pgregent/pgregent/internal/testing/faultydcs"
)

// world is a memory server and its harness, for one case. Injected faults simulate the network.
type world struct {
	srv   *faultydcs.Server
	clock *memory.ManualClock
	h     Harness

	mu     sync.Mutex
	stores map[*faultydcs.Store]bool // opened by Open and not yet closed
	fault  func(*faultydcs.Store)    // applied to newly opened Stores; may be nil
	slow   time.Duration
	lossy  bool     // one in five Commit responses is lost
	losses rand.PCG // selects those responses, with the same seed in every run
}

func newWorld() *world {
	clock := memory.NewManualClock()
	w := &world{srv: faultydcs.NewServer(clock), clock: clock, stores: make(map[*faultydcs.Store]bool)}
	hook := func(f faultydcs.Fault) func(testing.TB) func() {
		return func(testing.TB) func() { return w.inject(f, 0) }
	}
	w.h = Harness{
		Open:        func(_ testing.TB, prefix string) dcs.Store { return w.open(prefix) },
		Direct:      func(_ testing.TB, prefix string) dcs.Store { return w.srv.Open(prefix) },
		Block:       hook(faultydcs.Hang),
		DropReplies: hook(faultydcs.DropResponse),
		Refuse:      hook(faultydcs.Refuse),
		injectFault: w.disturb,
		Restart:     func(testing.TB) { w.srv.Restart() },
		LoseLeader: func(testing.TB) func() {
			w.srv.Restart()
			return w.inject(faultydcs.LoseReply, 1)
		},
		Connections: func() int {
			w.mu.Lock()
			defer w.mu.Unlock()
			return len(w.stores)
		},
		Advance:         clock.Advance,
		CallTimeout:     400 * time.Millisecond,
		RecoveryTimeout: 400 * time.Millisecond,
		StallTimeout:    2 * time.Second,
		RaceDuration:    200 * time.Millisecond,
		Sessions:        200,
	}
	return w
}

// inject puts a fault into all Stores, also those opened later, until undo is called.
func (w *world) inject(f faultydcs.Fault, count int) (undo func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.fault = func(s *faultydcs.Store) { s.Inject(f, count) }
	for s := range w.stores {
		w.fault(s)
	}
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.fault = nil
		for s := range w.stores {
			s.Clear()
		}
	}
}

func (w *world) disturb(_ testing.TB, fault networkFault) (undo func()) {
	slowly := func(d time.Duration) func() {
		w.setSlow(d)
		return func() { w.setSlow(0) }
	}
	switch fault {
	case faultSlow:
		return slowly(slowResponseDelay)
	case faultLowBandwidth:
		return slowly(slowResponseDelay / 4)
	case faultRequestLoss:
		return w.inject(faultydcs.Hang, 0)
	case faultLossy:
		w.setLossy(true)
		return func() { w.setLossy(false) }
	case faultStalled:
		return w.inject(faultydcs.Hang, 1)
	default:
		return w.inject(faultydcs.LoseReply, 1)
	}
}

func (w *world) setSlow(d time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.slow = d
}

// open returns a Store whose responses may be delayed.
func (w *world) open(prefix string) dcs.Store {
	s := w.srv.Open(prefix)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stores[s] = true
	if w.fault != nil {
		w.fault(s)
	}
	return &broken{
		Store: s,
		read: func(ctx context.Context) (dcs.Snapshot, error) {
			snap, err := s.Read(ctx)
			return snap, w.late(ctx, err, ctx.Err)
		},
		commit: func(ctx context.Context, txn dcs.Txn) (dcs.Result, error) {
			r, err := s.Commit(ctx, txn)
			if err == nil && w.loses() {
				return dcs.Result{}, dcs.ErrUnknown
			}
			return r, w.late(ctx, err, unknown)
		},
		session: func(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
			ses, err := s.OpenSession(ctx, ttl)
			if err = w.late(ctx, err, unknown); err != nil {
				return nil, err
			}
			return &brokenSession{
				Session: ses,
				renew:   func(ctx context.Context) error { return w.late(ctx, ses.Renew(ctx), unknown) },
				closing: func(ctx context.Context) error { return w.late(ctx, ses.Close(ctx), unknown) },
			}, nil
		},
		closing: func() error {
			w.mu.Lock()
			defer w.mu.Unlock()
			delete(w.stores, s)
			return s.Close()
		},
	}
}

func (w *world) setLossy(on bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lossy = on
}

func (w *world) loses() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.lossy && rand.New(&w.losses).IntN(5) == 0
}

func unknown() error { return dcs.ErrUnknown }

// late delays a response. If ctx is done first, it returns the result of gaveUp.
func (w *world) late(ctx context.Context, err error, gaveUp func() error) error {
	w.mu.Lock()
	d := w.slow
	w.mu.Unlock()
	if d == 0 || ctx.Err() != nil {
		return err
	}
	select {
	case <-time.After(d):
		return err
	case <-ctx.Done():
		return gaveUp()
	}
}

// wrap puts every Store that the harness opens into a wrapper.
func (w *world) wrap(around func(s dcs.Store, prefix string) dcs.Store) {
	open := w.h.Open
	w.h.Open = func(t testing.TB, prefix string) dcs.Store {
		t.Helper()
		return around(open(t, prefix), prefix)
	}
}
