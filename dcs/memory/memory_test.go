package memory_test

import (
	"context"
	"errors"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/memory"
)

// value returns what s reads under k, or "-" when it is absent.
func value(t *testing.T, s dcs.Store) string {
	t.Helper()
	snap, err := s.Read(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	it, ok := snap.Item("k")
	if !ok {
		return "-"
	}
	return string(it.Value)
}

func TestSessionExpiresOnTheClock(t *testing.T) {
	clock := memory.NewManualClock()
	srv := memory.NewServer(clock)
	srv.SetLimits(dcs.Limits{MinTTL: 2 * time.Second, MaxExpiryDelay: time.Second})
	s := srv.Open("p")
	ses, err := s.OpenSession(t.Context(), time.Second)
	if err != nil {
		t.Fatal(err)
	}
	if ses.TTL() != 2*time.Second {
		t.Errorf("the ttl is %v, want it raised to 2s", ses.TTL())
	}
	if _, err := s.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{dcs.PutSession("k", []byte("v"),
		ses.ID())}}); err != nil {
		t.Fatal(err)
	}
	wake, err := s.Watch(t.Context(), "k")
	if err != nil {
		t.Fatal(err)
	}
	clock.Advance(time.Second)
	if err := ses.Renew(t.Context()); err != nil {
		t.Fatal(err)
	}
	clock.Advance(3*time.Second - 1)
	if len(wake) != 0 || value(t, s) != "v" {
		t.Error("the session expired early")
	}
	clock.Advance(1)
	if len(wake) != 1 { // before anybody read
		t.Error("the watch did not fire")
	}
	if value(t, s) != "-" || !errors.Is(ses.Renew(t.Context()), dcs.ErrSessionLost) {
		t.Error("the session did not expire")
	}
}

func TestEndSessionEarly(t *testing.T) {
	srv := memory.NewServer(memory.NewManualClock())
	s := srv.Open("p")
	ses, err := s.OpenSession(t.Context(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	if !srv.ExpireSession(ses.ID()) || srv.ExpireSession(ses.ID()) {
		t.Error("ExpireSession must find the session once")
	}
	if err := ses.Renew(t.Context()); !errors.Is(err, dcs.ErrSessionLost) {
		t.Errorf("Renew: %v", err)
	}
}

// With a real clock, a goroutine notifies the watch on time and exits when the watch is canceled.
func TestWatchOnTheProcessClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := memory.NewServer(dcs.ProcessClock()).Open("p")
		long, err := s.OpenSession(t.Context(), time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		wake, err := s.Watch(ctx)
		if err != nil {
			t.Fatal(err)
		}
		short, err := s.OpenSession(t.Context(), time.Second)
		if err != nil {
			t.Fatal(err)
		}
		for key, ses := range map[string]dcs.Session{"long": long, "short": short} {
			if _, err := s.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{dcs.PutSession(key, nil,
				ses.ID())}}); err != nil {
				t.Fatal(err)
			}
		}
		<-wake // the puts
		start := time.Now()
		<-wake
		if took := time.Since(start); took != time.Second {
			t.Errorf("notified after %v, want 1s", took)
		}
		cancel()
		for range wake {
		}
		synctest.Wait()
		stacks := make([]byte, 1<<20)
		if stacks = stacks[:runtime.Stack(stacks, true)]; strings.Contains(string(stacks), "memory.afterFunc") {
			t.Errorf("leaked goroutine:\n%s", stacks)
		}
	})
}

func TestManualClock(t *testing.T) {
	clock := memory.NewManualClock()
	var fired []time.Duration
	record := func() { fired = append(fired, clock.Now()) }
	clock.AfterFunc(3, record)
	clock.AfterFunc(1, func() { record(); clock.AfterFunc(1, record) })
	clock.AfterFunc(2, record)()
	timer := clock.Timer(5)
	if next, ok := clock.UntilNextTimer(); next != 1 || !ok {
		t.Errorf("UntilNextTimer: %v, %v", next, ok)
	}
	clock.Advance(4)
	if want := []time.Duration{1, 2, 3}; len(fired) != 3 || fired[0] != want[0] || fired[1] != want[1] ||
		fired[2] != want[2] {
		t.Errorf("fired at %v, want %v", fired, want)
	}
	if clock.Now() != 4 || len(timer.C()) != 0 {
		t.Errorf("at %v, timer fired: %v", clock.Now(), len(timer.C()) != 0)
	}
	clock.Advance(1)
	if len(timer.C()) != 1 {
		t.Error("the timer did not fire")
	}
	timer.Stop()
	if len(timer.C()) != 0 {
		t.Error("a stopped timer has a value")
	}
}

// BenchmarkLeaderCycle measures a leader's HA cycle: renew the session, renew the lease record, read.
func BenchmarkLeaderCycle(b *testing.B) {
	clock := memory.NewManualClock()
	s := memory.NewServer(clock).Open("/service/sim")
	ctx := b.Context()
	ses, err := s.OpenSession(ctx, 8*time.Second)
	if err != nil {
		b.Fatal(err)
	}
	var version dcs.Version
	for _, key := range []string{"config", "initialize", "leader", "members/a", "members/b", "members/c", "status"} {
		if _, err := s.Commit(ctx, dcs.Txn{Then: []dcs.Op{dcs.Put(key, make([]byte, 200))}}); err != nil {
			b.Fatal(err)
		}
	}
	value := make([]byte, 300)
	b.ReportAllocs()
	for b.Loop() {
		clock.Advance(time.Second)
		if err := ses.Renew(ctx); err != nil {
			b.Fatal(err)
		}
		r, err := s.Commit(ctx, dcs.Txn{If: []dcs.Cond{{Key: "lease", Version: version}},
			Then: []dcs.Op{dcs.Put("lease", value)}})
		if err != nil {
			b.Fatal(err)
		}
		version = r.Versions["lease"]
		if _, err := s.Read(ctx); err != nil {
			b.Fatal(err)
		}
	}
}
