package etcd_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/etcd"
	"github.com/pgregent/pgregent/internal/testing/faultproxy"
	"github.com/pgregent/pgregent/internal/testing/testserver/etcdserver"
)

// callTimeout applies to calls that must succeed despite failed members. It is Patroni's retry_timeout at ttl 8, and
// longer than an election.
const callTimeout = 3 * time.Second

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

func value(s dcs.Store, key string) (string, error) {
	ctx, cancel := within(callTimeout)
	defer cancel()
	snap, err := s.Read(ctx)
	it, _ := snap.Item(key)
	return string(it.Value), err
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

// rotated returns the URLs starting with the i-th.
func rotated(urls []string, i int) []string {
	return append(append([]string{}, urls[i:]...), urls[:i]...)
}

func waitForNotification(t *testing.T, ch <-chan struct{}, limit time.Duration, why string) {
	t.Helper()
	select {
	case <-ch:
	case <-time.After(limit):
		t.Fatalf("no notification within %v: %s", limit, why)
	}
}

// drain receives until no notification has arrived for a while.
func drain(ch <-chan struct{}) {
	for {
		select {
		case <-ch:
		case <-time.After(300 * time.Millisecond):
			return
		}
	}
}

// Each member in turn, including the leader, fails while it is the preferred endpoint. Repeatable calls succeed within
// one timeout, and the others on the next try.
func TestMemberLost(t *testing.T) {
	for _, how := range []string{"frozen", "killed"} {
		t.Run(how, func(t *testing.T) {
			c := etcdserver.Start(t, 3)
			for i := range 3 {
				s := open(t, etcd.Config{Endpoints: rotated(c.URLs(), i), Prefix: fmt.Sprintf("/service/%s%d", how, i)})
				ses := session(t, s, 30*time.Second)
				at, err := put(s, "lease", "1", dcs.Absent)
				if err != nil {
					t.Fatal(err)
				}
				if how == "frozen" {
					c.Freeze(i)
				} else {
					c.Kill(i)
				}
				start := time.Now()
				ctx, cancel := within(callTimeout)
				err = ses.Renew(ctx)
				cancel()
				renewed := time.Since(start)
				if err != nil {
					t.Errorf("member %d is %s: Renew: %v", i, how, err)
				}
				if _, err = put(s, "lease", "2", at); err != nil {
					t.Errorf("member %d is %s: Commit at a version: %v", i, how, err)
				}
				if got, err := value(s, "lease"); got != "2" || err != nil {
					t.Errorf("member %d is %s: Read: %q, %v", i, how, got, err)
				}
				if _, err := put(s, "other", "x", dcs.Absent); err != nil {
					t.Errorf("member %d is %s: Commit: %v", i, how, err)
				}
				t.Logf("member %d %s: renewed after %v, all four calls took %v", i, how, renewed, time.Since(start))
				if how == "frozen" {
					c.Thaw(i)
				} else {
					c.Restart(i)
				}
				_ = s.Close()
			}
		})
	}
}

// If the preferred member is frozen, a Commit that cannot be repeated returns promptly, at worst with an unknown
// outcome, and later results are accurate.
func TestMemberLostDuringCommit(t *testing.T) {
	c := etcdserver.Start(t, 3)
	for i := range 3 {
		s := open(t, etcd.Config{Endpoints: rotated(c.URLs(), i), Prefix: fmt.Sprintf("/service/commit%d", i)})
		c.Freeze(i)
		start := time.Now()
		_, err := put(s, "k", "1", dcs.Absent)
		took := time.Since(start)
		if err != nil && !errors.Is(err, dcs.ErrUnknown) {
			t.Errorf("member %d: %v", i, err)
		}
		if took > 2500*time.Millisecond {
			t.Errorf("member %d: waited %v for the frozen endpoint", i, took)
		}
		t.Logf("member %d: %v after %v", i, err, took)
		// the first attempt may reach a follower that still follows the frozen leader
		for end := time.Now().Add(2 * callTimeout); ; {
			_, err = put(s, "k", "2", dcs.Absent)
			if err == nil || !errors.Is(err, dcs.ErrUnknown) || time.Now().After(end) {
				break
			}
		}
		if err != nil {
			t.Errorf("member %d, another Commit: %v", i, err)
		}
		c.Thaw(i)
		// After it resumes, the member may still apply the Commit whose outcome was unknown.
		if got, err := value(s, "k"); got != "1" && got != "2" || err != nil {
			t.Errorf("member %d thawed: reads %q, %v", i, got, err)
		}
		_ = s.Close()
	}
}

// The first endpoint accepts connections and never responds, or is not listening.
func TestDeadEndpointFirst(t *testing.T) {
	c := etcdserver.Start(t, 1)
	hole := faultproxy.New(t, c.Addr(0))
	hole.SetMode(faultproxy.BlackHole)
	none := faultproxy.New(t, c.Addr(0))
	none.SetMode(faultproxy.Refuse)
	for _, dead := range []*faultproxy.Proxy{hole, none} {
		start := time.Now()
		s := open(t, etcd.Config{Endpoints: []string{dead.Addr(), c.Addr(0)}})
		if took := time.Since(start); took > 2*time.Second {
			t.Errorf("Open took %v", took)
		}
		start = time.Now()
		ses := session(t, s, 10*time.Second)
		if _, err := put(s, "k", "v", dcs.Absent); err != nil {
			t.Error(err)
		}
		if _, err := value(s, "k"); err != nil {
			t.Error(err)
		}
		ctx, cancel := within(callTimeout)
		if err := ses.Renew(ctx); err != nil {
			t.Error(err)
		}
		cancel()
		if took := time.Since(start); took > time.Second {
			t.Errorf("four calls after Open took %v; the dead endpoint should be known", took)
		}
	}
}

// Members that were not configured are discovered and used.
func TestDiscovery(t *testing.T) {
	c := etcdserver.Start(t, 3)
	s := open(t, etcd.Config{Endpoints: c.URLs()[:1]})
	only := open(t, etcd.Config{Endpoints: c.URLs()[:1], UseProxies: true})
	deadline := time.Now().Add(time.Minute)
	for len(s.Endpoints()) < 3 && time.Now().Before(deadline) {
		<-time.After(10 * time.Millisecond)
	}
	if got := s.Endpoints(); len(got) != 3 {
		t.Fatalf("the endpoints are %q, want three", got)
	}
	c.Kill(0)
	if _, err := value(s, "k"); err != nil {
		t.Errorf("only the configured member is down: Read: %v", err)
	}
	if _, err := put(s, "k", "v", dcs.Absent); err != nil {
		t.Errorf("only the configured member is down: Commit: %v", err)
	}
	ctx, cancel := within(500 * time.Millisecond)
	defer cancel()
	if _, err := only.Read(ctx); err == nil || len(only.Endpoints()) != 1 {
		t.Errorf("use_proxies: endpoints %q, error %v; want the given one only", only.Endpoints(), err)
	}
}

// An endpoint of another cluster is never used, even if it is the only one left.
func TestForeignCluster(t *testing.T) {
	own, other := etcdserver.Start(t, 1), etcdserver.Start(t, 1)
	s := open(t, etcd.Config{Endpoints: []string{own.URLs()[0], other.URLs()[0]}, UseProxies: true})
	ses := session(t, s, 30*time.Second)
	own.Kill(0)
	// A Commit on the failing connection would have an unknown outcome, whereas a Read moves on to the other endpoint.
	ctx, cancel := within(300 * time.Millisecond)
	defer cancel()
	_, _ = s.Read(ctx)
	ctx, cancel = within(time.Second)
	defer cancel()
	_, err := s.Commit(ctx, dcs.Txn{Then: []dcs.Op{dcs.Put("k", nil)}})
	if err == nil || !strings.Contains(err.Error(), "belongs to etcd cluster") {
		t.Errorf("Commit: %v", err)
	}
	ctx, cancel = within(500 * time.Millisecond)
	defer cancel()
	if err := ses.Renew(ctx); err == nil || errors.Is(err, dcs.ErrSessionLost) {
		t.Errorf("Renew of a session that is unknown only to the other cluster: %v", err)
	}
	there := open(t, etcd.Config{Endpoints: other.URLs()})
	if got, _ := value(there, "k"); got != "" {
		t.Error("the other cluster was written to")
	}
	own.Restart(0)
	if _, err := put(s, "k", "v", dcs.Absent); err != nil {
		t.Errorf("after the original cluster returned: %v", err)
	}
}

// A cluster that returns without its data is detected, and accepted after repeated responses.
func TestDataLost(t *testing.T) {
	c := etcdserver.Start(t, 1)
	s := open(t, etcd.Config{Endpoints: c.URLs()})
	ses := session(t, s, 30*time.Second)
	for range 5 {
		if _, err := put(s, "k", "v", dcs.Absent); err != nil {
			t.Fatal(err)
		}
	}
	c.Wipe(0)
	c.Restart(0)
	ctx, cancel := within(callTimeout)
	defer cancel()
	if err := ses.Renew(ctx); !errors.Is(err, dcs.ErrSessionLost) {
		t.Errorf("Renew: %v, want ErrSessionLost", err)
	}
	_, err := s.Commit(ctx, dcs.Txn{Then: []dcs.Op{dcs.Put("l", nil)}})
	if err == nil || !errors.Is(err, dcs.ErrUnknown) || !strings.Contains(err.Error(), "restored from a backup") {
		t.Errorf("the first Commit: %v, want an error that explains the data loss", err)
	}
	if got, err := value(s, "k"); got != "" || err != nil {
		t.Errorf("Read: %q, %v, want nothing", got, err)
	}
	if _, err := put(s, "k", "w", dcs.Absent); err != nil {
		t.Errorf("another Commit: %v", err)
	}
}

// An oversized request is rejected by the client or the server, without affecting other calls.
func TestTooLarge(t *testing.T) {
	s := open(t, etcd.Config{Endpoints: etcdserver.Start(t, 1).URLs()})
	ctx, cancel := within(10 * time.Second)
	defer cancel()
	ch, err := s.Watch(ctx, "k")
	if err != nil {
		t.Fatal(err)
	}
	waitForNotification(t, ch, callTimeout, "the watch was established")
	for _, bytes := range []int{600_000, 800_000, 1_048_576} {
		var txn dcs.Txn
		for i := range 3 {
			txn.Then = append(txn.Then, dcs.Put(fmt.Sprint(i), make([]byte, bytes)))
		}
		if _, err := s.Commit(ctx, txn); !errors.Is(err, dcs.ErrTooLarge) || errors.Is(err, dcs.ErrUnknown) {
			t.Errorf("three values of %d bytes: %v", bytes, err)
		}
	}
	select {
	case <-ch:
		t.Error("the watch was reestablished")
	case <-time.After(300 * time.Millisecond):
	}
}

// Changes missed while the stream was down cause a notification, even if they have been compacted.
func TestWatchAfterCompaction(t *testing.T) {
	c := etcdserver.Start(t, 1)
	proxy := faultproxy.New(t, c.Addr(0))
	s := open(t, etcd.Config{Endpoints: []string{proxy.Addr()}, UseProxies: true})
	direct := open(t, etcd.Config{Endpoints: c.URLs()})
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	ch, err := s.Watch(ctx, "k")
	if err != nil {
		t.Fatal(err)
	}
	waitForNotification(t, ch, 5*time.Second, "the watch was established")
	drain(ch)
	proxy.SetMode(faultproxy.Refuse)
	var at dcs.Version
	for i := range 10 {
		if at, err = put(direct, "k", fmt.Sprint(i), dcs.Absent); err != nil {
			t.Fatal(err)
		}
	}
	raw, err := clientv3.New(clientv3.Config{Endpoints: c.URLs()})
	if err != nil {
		t.Fatal(err)
	}
	defer raw.Close()
	limit, stop := within(callTimeout)
	defer stop()
	if _, err := raw.Compact(limit, int64(at), clientv3.WithCompactPhysical()); err != nil {
		t.Fatal(err)
	}
	proxy.SetMode(faultproxy.Pass)
	waitForNotification(t, ch, 10*time.Second, "the stream was reopened after a compaction")
	drain(ch)
	if _, err := put(direct, "k", "after", dcs.Absent); err != nil {
		t.Fatal(err)
	}
	waitForNotification(t, ch, 5*time.Second, "a put after the compaction")
}

// A watch moves away from a member that is frozen or has no leader.
func TestWatchLeavesMember(t *testing.T) {
	c := etcdserver.Start(t, 3)
	s := open(t, etcd.Config{Endpoints: c.URLs()})
	other := open(t, etcd.Config{Endpoints: rotated(c.URLs(), 1)})
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	ch, err := s.Watch(ctx)
	if err != nil {
		t.Fatal(err)
	}
	waitForNotification(t, ch, 5*time.Second, "the watch was established")
	drain(ch)
	c.Freeze(0)
	start := time.Now()
	// A Read, as in the HA loop, detects the failed member and moves the watch.
	if _, err := value(s, "k"); err != nil {
		t.Errorf("Read: %v", err)
	}
	waitForNotification(t, ch, 5*time.Second, "the watch moved to another member")
	t.Logf("moved after %v", time.Since(start))
	drain(ch)
	if _, err := put(other, "k", "v", dcs.Absent); err != nil {
		t.Errorf("Commit: %v", err)
	}
	waitForNotification(t, ch, 5*time.Second, "a put, while a member is frozen")
	c.Thaw(0)

	c.Kill(1)
	c.Kill(2) // the last one has no majority and no leader
	drain(ch)
	c.Restart(1)
	if _, err := put(other, "k", "w", dcs.Absent); err != nil {
		t.Errorf("Commit after the majority is back: %v", err)
	}
	waitForNotification(t, ch, 10*time.Second, "a put after the majority is back")
}

// No member responds.
func TestOpenUnreachable(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	unresponsive := l.Addr().String() // the kernel accepts connections, but nothing responds
	defer l.Close()
	closed := faultproxy.New(t, unresponsive)
	closed.SetMode(faultproxy.Refuse)
	ctx, cancel := within(500 * time.Millisecond)
	defer cancel()
	start := time.Now()
	_, err = etcd.Open(ctx, etcd.Config{Endpoints: []string{unresponsive, closed.Addr()}, Prefix: "/service/x"})
	if took := time.Since(start); err == nil || took > 5*time.Second {
		t.Fatalf("%v after %v", err, took)
	}
	for _, want := range []string{unresponsive, closed.Addr(), "connection refused"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("the error is %q, want it to contain %q", err, want)
		}
	}
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the error is %q, want the context's error", err)
	}
}

// Open does not retry a server that is not etcd.
func TestOpenNotEtcd(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.NotFoundHandler(), ReadHeaderTimeout: time.Second}
	go func() { _ = server.Serve(l) }()
	defer server.Close()
	ctx, cancel := within(5 * time.Second)
	defer cancel()
	start := time.Now()
	_, err = etcd.Open(ctx, etcd.Config{Proxy: "http://" + l.Addr().String(), Prefix: "/service/x"})
	if took := time.Since(start); err == nil || took > 4*time.Second || !strings.Contains(err.Error(), "HTTP/1") {
		t.Errorf("%v after %v, want an immediate error that mentions HTTP/1", err, took)
	}
}
