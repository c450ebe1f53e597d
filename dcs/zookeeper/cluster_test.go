package zookeeper_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/zookeeper"
	"github.com/pgregent/pgregent/internal/testing/faultproxy"
	"github.com/pgregent/pgregent/internal/testing/testserver/zookeeperserver"
)

// callTimeout is Patroni's retry_timeout at ttl 8.
const callTimeout = 3 * time.Second

// outage is how long calls may fail during an election. It is less than the lease lasts at ttl 8.
const outage = 5 * time.Second

func within(d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), d)
}

func put(s dcs.Store, key, value string, at dcs.Version) (dcs.Version, error) {
	ctx, cancel := within(callTimeout)
	defer cancel()
	txn := dcs.Txn{Then: []dcs.Op{dcs.Put(key, []byte(value))}}
	if at != dcs.Absent {
		txn.If = []dcs.Cond{{Key: key, Version: at}}
	}
	r, err := s.Commit(ctx, txn)
	return r.Versions[key], err
}

func item(s dcs.Store, key string) (dcs.Item, error) {
	ctx, cancel := within(callTimeout)
	defer cancel()
	snap, err := s.Read(ctx)
	it, _ := snap.Item(key)
	return it, err
}

func session(t *testing.T, s dcs.Store, ttl time.Duration) dcs.Session {
	t.Helper()
	ctx, cancel := within(callTimeout)
	defer cancel()
	ses, err := s.OpenSession(ctx, ttl)
	if err != nil {
		t.Fatalf("OpenSession: %v", err)
	}
	return ses
}

// recovers retries f until it succeeds and returns the time taken.
func recovers(t *testing.T, what string, f func() error) time.Duration {
	t.Helper()
	for start := time.Now(); ; <-time.After(10 * time.Millisecond) {
		err := f()
		took := time.Since(start)
		if err == nil {
			return took
		}
		if errors.Is(err, dcs.ErrSessionLost) || took > outage {
			t.Fatalf("%s: after %v: %v", what, took, err)
		}
	}
}

// The leader, and then the connected follower, is killed or frozen. A renewal, a conditional write, a read and a plain
// write all succeed within the lease's duration, and the session survives.
func TestServerLost(t *testing.T) {
	for _, how := range []string{"frozen", "killed"} {
		for _, who := range []string{"leader", "follower"} {
			t.Run(who+" "+how, func(t *testing.T) {
				e := zookeeperserver.Start(t, 3)
				i := e.Leader()
				if who == "follower" {
					i = (i + 1) % 3
				}
				addrs := append(append([]string{}, e.Addrs()[i:]...), e.Addrs()[:i]...)
				s := open(t, zookeeper.Config{Hosts: addrs})
				ses := session(t, s, 8*time.Second)
				ctx, cancel := within(callTimeout)
				defer cancel()
				r, err := s.Commit(ctx, dcs.Txn{Then: []dcs.Op{dcs.Put("lease", []byte("1")),
					dcs.PutSession("leader", []byte("pg1"), ses.ID())}})
				if err != nil {
					t.Fatal(err)
				}
				if how == "frozen" {
					e.Freeze(i)
				} else {
					e.Kill(i)
				}
				start := time.Now()
				renewed := recovers(t, "Renew", func() error {
					ctx, cancel := within(callTimeout)
					defer cancel()
					return ses.Renew(ctx)
				})
				at := r.Versions["lease"]
				recovers(t, "Commit at a version", func() error {
					version, err := put(s, "lease", "2", at)
					if errors.Is(err, dcs.ErrConflict) {
						t.Fatalf("a Commit conflicts although there is no other writer: %v", err)
					}
					if errors.Is(err, dcs.ErrUnknown) { // it may have been applied, so read first
						it, readErr := item(s, "lease")
						if readErr == nil && string(it.Value) == "2" {
							return nil
						}
						if readErr == nil {
							at = it.Version
						}
					}
					_ = version
					return err
				})
				recovers(t, "Read", func() error { _, err := item(s, "lease"); return err })
				recovers(t, "Commit", func() error { _, err := put(s, "other", "x", dcs.Absent); return err })
				t.Logf("renewed after %v, all four calls took %v", renewed, time.Since(start))
				it, err := item(s, "leader")
				if err != nil || it.Session != ses.ID() || it.Version != r.Versions["leader"] {
					t.Errorf("leader is %+v (%v), want it at version %d bound to %s", it, err, r.Versions["leader"],
						ses.ID())
				}
				if how == "frozen" {
					e.Thaw(i)
				} else {
					e.Restart(i)
				}
				if it, err := item(s, "lease"); err != nil || string(it.Value) != "2" {
					t.Errorf("after all servers returned, lease is %q (%v), want 2", it.Value, err)
				}
			})
		}
	}
}

// A server without a quorum still serves reads and pings. Read, Renew and a conflicting Commit must not trust it
// (hazard A11).
func TestNoMajority(t *testing.T) {
	for _, who := range []string{"leader", "follower"} {
		t.Run(who, func(t *testing.T) {
			// With long ticks, the remaining server keeps serving for 10 s.
			e := zookeeperserver.StartWith(t, zookeeperserver.Options{Servers: 3, Tick: 2 * time.Second})
			i := e.Leader()
			if who == "follower" {
				i = (i + 1) % 3
			}
			s := open(t, zookeeper.Config{Hosts: e.Addrs()[i : i+1]})
			ses := session(t, s, 20*time.Second)
			if _, err := put(s, "k", "v", dcs.Absent); err != nil {
				t.Fatal(err)
			}
			e.Freeze((i + 1) % 3)
			e.Freeze((i + 2) % 3)
			calls := map[string]func(context.Context) error{
				"Read":  func(ctx context.Context) error { _, err := s.Read(ctx); return err },
				"Renew": ses.Renew,
				"Commit": func(ctx context.Context) error {
					_, err := s.Commit(ctx, dcs.Txn{If: []dcs.Cond{{Key: "k", Version: 1}},
						Then: []dcs.Op{dcs.Put("k", nil)}})
					return err
				},
			}
			for name, f := range calls {
				ctx, cancel := within(time.Second)
				err := f(ctx)
				cancel()
				if err == nil || errors.Is(err, dcs.ErrConflict) || errors.Is(err, dcs.ErrSessionLost) {
					t.Errorf("%s with one server of three: %v", name, err)
				}
			}
			e.Thaw((i + 1) % 3)
			e.Thaw((i + 2) % 3)
			recovers(t, "Renew with all servers", func() error {
				ctx, cancel := within(callTimeout)
				defer cancel()
				return ses.Renew(ctx)
			})
		})
	}
}

// Dead hosts do not delay calls for long.
func TestDeadHostFirst(t *testing.T) {
	e := zookeeperserver.Start(t, 1)
	hole, none := faultproxy.New(t, e.Addrs()[0]), faultproxy.New(t, e.Addrs()[0])
	hole.SetMode(faultproxy.BlackHole)
	none.SetMode(faultproxy.Refuse)
	start := time.Now()
	s := open(t, zookeeper.Config{Hosts: []string{hole.Addr(), none.Addr(), e.Addrs()[0]}})
	if took := time.Since(start); took > 3*time.Second {
		t.Errorf("Open took %v", took)
	}
	start = time.Now()
	ses := session(t, s, 10*time.Second)
	ctx, cancel := within(callTimeout)
	defer cancel()
	if err := ses.Renew(ctx); err != nil {
		t.Error(err)
	}
	if _, err := put(s, "k", "v", dcs.Absent); err != nil {
		t.Error(err)
	}
	if took := time.Since(start); took > time.Second {
		t.Errorf("three calls after Open took %v; the dead hosts should be known", took)
	}
}

// If no host responds, Open returns on time with an error that names each host.
func TestOpenUnreachable(t *testing.T) {
	e := zookeeperserver.Start(t, 1)
	hole, none := faultproxy.New(t, e.Addrs()[0]), faultproxy.New(t, e.Addrs()[0])
	hole.SetMode(faultproxy.BlackHole)
	none.SetMode(faultproxy.Refuse)
	ctx, cancel := within(1500 * time.Millisecond)
	defer cancel()
	start := time.Now()
	_, err := zookeeper.Open(ctx, zookeeper.Config{Hosts: []string{hole.Addr(), none.Addr()}, Prefix: "/service/x"})
	if took := time.Since(start); err == nil || took > 5*time.Second {
		t.Fatalf("%v after %v", err, took)
	}
	for _, want := range []string{hole.Addr() + ": the server closed", none.Addr() + ": dial", "connection refused"} {
		if !contains(err.Error(), want) {
			t.Errorf("the error is %q, want it to contain %q", err, want)
		}
	}
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the error is %q, want the context's error", err)
	}
}

// A TTL above the servers' maximum is rejected, because they would shorten it.
func TestSessionTooLong(t *testing.T) {
	e := zookeeperserver.StartWith(t, zookeeperserver.Options{Config: []string{"maxSessionTimeout=10000"}})
	s := open(t, zookeeper.Config{Hosts: e.Addrs()})
	ctx, cancel := within(callTimeout)
	defer cancel()
	_, err := s.OpenSession(ctx, 11*time.Second)
	if err == nil || errors.Is(err, dcs.ErrUnknown) || !contains(err.Error(), "raise maxSessionTimeout") {
		t.Errorf("OpenSession: %v", err)
	}
	if _, err := s.OpenSession(ctx, 10*time.Second); err != nil {
		t.Errorf("OpenSession with the maximum TTL: %v", err)
	}
}

// MinTTL is what the servers grant.
func TestMinTTL(t *testing.T) {
	e := zookeeperserver.StartWith(t, zookeeperserver.Options{Tick: 2 * time.Second})
	s := open(t, zookeeper.Config{Hosts: e.Addrs()})
	if got := s.Limits(); got.MinTTL != 4*time.Second || got.MaxExpiryDelay < 4*time.Second {
		t.Errorf("with ticks of 2 s: %+v, want a MinTTL of 4 s", got)
	}
}

// An oversized transaction is rejected before it is sent.
func TestTooLarge(t *testing.T) {
	s := open(t, zookeeper.Config{Hosts: zookeeperserver.Start(t, 1).Addrs()})
	for _, bytes := range []int{340_000, 360_000} {
		var txn dcs.Txn
		for i := range 3 {
			txn.Then = append(txn.Then, dcs.Put(fmt.Sprint(i), make([]byte, bytes)))
		}
		ctx, cancel := within(callTimeout)
		_, err := s.Commit(ctx, txn)
		cancel()
		if large := 3*bytes > 1_040_000; large != errors.Is(err, dcs.ErrTooLarge) || !large && err != nil {
			t.Errorf("three values of %d bytes: %v", bytes, err)
		}
	}
}

// Concurrent calls of Session.Close each honor their own deadline.
func TestConcurrentSessionClose(t *testing.T) {
	e := zookeeperserver.Start(t, 1)
	proxy := faultproxy.New(t, e.Addrs()[0])
	s := open(t, zookeeper.Config{Hosts: []string{proxy.Addr()}})
	ses := session(t, s, 8*time.Second)
	proxy.SetMode(faultproxy.BlackHole)
	first := make(chan error, 1)
	ctx, cancel := within(2 * time.Second)
	defer cancel()
	go func() { first <- ses.Close(ctx) }()
	<-time.After(100 * time.Millisecond) // Make it likely that this call is the first; the assertions hold in any order.
	for range 2 {
		brief, cancel := within(200 * time.Millisecond)
		start := time.Now()
		err := ses.Close(brief)
		if took := time.Since(start); err == nil || took > time.Second {
			t.Errorf("Close without a response: %v after %v; the timeout was 200ms", err, took)
		}
		cancel()
	}
	if err := <-first; err == nil {
		t.Error("a Close without a response returned no error")
	}
}
