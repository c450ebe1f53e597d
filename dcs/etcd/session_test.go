package etcd_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/etcd"
	"github.com/pgregent/pgregent/internal/testing/testserver/etcdserver"
)

// A TTL is rounded up to whole seconds and to the servers' minimum.
func TestTTL(t *testing.T) {
	c := etcdserver.Start(t, 1)
	s := open(t, etcd.Config{Endpoints: c.URLs()})
	for ask, want := range map[time.Duration]time.Duration{
		time.Nanosecond: 2 * time.Second, 2 * time.Second: 2 * time.Second, 2*time.Second + 1: 3 * time.Second,
		7100 * time.Millisecond: 8 * time.Second, 30 * time.Second: 30 * time.Second,
	} {
		if got := session(t, s, ask).TTL(); got != want {
			t.Errorf("a session of %v has the TTL %v, want %v", ask, got, want)
		}
	}
	slow := open(t, etcd.Config{Endpoints: etcdserver.StartWith(t,
		etcdserver.Options{Args: []string{"--election-timeout=3000"}}).URLs()})
	if got := session(t, slow, 3*time.Second).TTL(); got != 5*time.Second {
		t.Errorf("with an election timeout of 3 s, a session of 3 s has the TTL %v, want 5 s", got)
	}
	if got := slow.Limits().MinTTL; got != 5*time.Second {
		t.Errorf("MinTTL is %v after that, want 5 s", got)
	}
}

// Sessions expire no earlier than their TTL and within the slack after it.
func TestExpiry(t *testing.T) {
	s := open(t, etcd.Config{Endpoints: etcdserver.Start(t, 1).URLs()})
	slack := s.Limits().MaxExpiryDelay
	type lived struct {
		ttl, after time.Duration
		err        error
	}
	results := make(chan lived)
	starts := []time.Duration{2 * time.Second, 2 * time.Second, 3 * time.Second, 3 * time.Second, 5 * time.Second}
	for i, ttl := range starts {
		go func() {
			results <- func() lived {
				ctx, cancel := within(20 * time.Second)
				defer cancel()
				ses, err := s.OpenSession(ctx, ttl)
				if err != nil {
					return lived{err: err}
				}
				// Stagger the sessions relative to the server's expiry checks.
				<-time.After(time.Duration(i) * 130 * time.Millisecond)
				sent := time.Now()
				if err := ses.Renew(ctx); err != nil {
					return lived{err: err}
				}
				// Poll with a bound put, the only call that detects expiry without renewing the session.
				for {
					_, err := s.Commit(ctx, dcs.Txn{Then: []dcs.Op{dcs.PutSession("k"+ses.ID(), nil, ses.ID())}})
					if errors.Is(err, dcs.ErrSessionLost) {
						return lived{ttl: ttl, after: time.Since(sent)}
					}
					if err != nil {
						return lived{err: err}
					}
					<-time.After(20 * time.Millisecond)
				}
			}()
		}()
	}
	for range starts {
		r := <-results
		if r.err != nil {
			t.Error(r.err)
			continue
		}
		t.Logf("TTL %v: expired after %v", r.ttl, r.after)
		if r.after < r.ttl || r.after > r.ttl+slack {
			t.Errorf("a session with the TTL %v expired %v after its renewal was sent; want at most %v later", r.ttl,
				r.after, slack)
		}
	}
}

// After the keepalive stream breaks or a renewal is abandoned, the next renewal uses a new stream and does not accept a
// late response.
func TestRenewalStream(t *testing.T) {
	c := etcdserver.Start(t, 1)
	s := open(t, etcd.Config{Endpoints: c.URLs()})
	long, short := session(t, s, 60*time.Second), session(t, s, 20*time.Second)
	renew := func(ses dcs.Session, limit time.Duration) error {
		ctx, cancel := within(limit)
		defer cancel()
		return ses.Renew(ctx)
	}
	for range 2 {
		if err := errors.Join(renew(long, callTimeout), renew(short, callTimeout)); err != nil {
			t.Fatal(err)
		}
	}
	c.Freeze(0)
	if err := renew(long, 300*time.Millisecond); err == nil || errors.Is(err, dcs.ErrSessionLost) {
		t.Errorf("renewed by a server that is frozen: %v", err)
	}
	c.Thaw(0)
	if err := renew(short, callTimeout); err != nil {
		t.Errorf("after the server was frozen: %v", err)
	}
	c.Kill(0)
	c.Restart(0)
	if err := errors.Join(renew(long, callTimeout), renew(short, callTimeout)); err != nil {
		t.Errorf("after the server was restarted: %v", err)
	}
	if err := short.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	other := session(t, open(t, etcd.Config{Endpoints: c.URLs()}), 20*time.Second)
	if err := other.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := renew(other, callTimeout); !errors.Is(err, dcs.ErrSessionLost) {
		t.Errorf("a session that was closed: %v", err)
	}
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for range 20 {
				if err := renew(long, callTimeout); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
}

// Store.Close does not close the channel of a watch.
func TestWatchOutlivesStore(t *testing.T) {
	s := open(t, etcd.Config{Endpoints: etcdserver.Start(t, 1).URLs()})
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	ch, err := s.Watch(ctx)
	if err != nil {
		t.Fatal(err)
	}
	waitForNotification(t, ch, callTimeout, "the watch was established")
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	select {
	case _, open := <-ch:
		if !open {
			t.Error("Close of the Store closed the channel")
		}
	case <-time.After(300 * time.Millisecond):
	}
	cancel()
	select {
	case _, open := <-ch:
		if open {
			t.Error("a notification after Close")
		}
	case <-time.After(callTimeout):
		t.Error("the channel is open after its context is done")
	}
}
