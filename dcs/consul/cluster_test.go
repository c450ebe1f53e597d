package consul_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/consul"
	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/testing/faultproxy"
	"github.com/pgregent/pgregent/internal/testing/testserver/consulserver"
	"github.com/pgregent/pgregent/internal/wire/dcsclient"
)

// Patroni's settings at ttl 8.
const (
	ttl         = 8 * time.Second
	loopWait    = time.Second     // twice as often as the loop
	callTimeout = 3 * time.Second // retry_timeout
)

func within(d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), d)
}

func put(s dcs.Store, key, value string) error {
	ctx, cancel := within(callTimeout)
	defer cancel()
	_, err := s.Commit(ctx, dcs.Txn{Then: []dcs.Op{dcs.Put(key, []byte(value))}})
	return err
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

// holder imitates a leader's HA loop: it renews the session and the lease, replaces a lost session, and records how
// close it came to its deadline.
type holder struct {
	t     *testing.T
	store dcs.Store
	clock dcs.Clock
	lease *lease.Lease
	ses   dcs.Session

	mu         sync.Mutex
	sessions   int
	renewals   int
	failures   int           // cycles without a renewal
	least      time.Duration // minimum time left until the deadline at a renewal
	longestGap time.Duration // the longest time between two renewals
	lost       error
}

// hold acquires the lease through s and renews it until stop is called. stop waits for the loop to exit.
func hold(t *testing.T, s dcs.Store) (h *holder, stop func()) {
	t.Helper()
	h = &holder{t: t, store: dcsclient.New(s), clock: dcs.ProcessClock(), least: time.Hour,
		lease: lease.NewLease(lease.Identity{Name: "pg1", Nonce: "nonce-1"})}
	if err := h.step(); err != nil {
		t.Fatalf("the lease was not acquired: %v", err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		tick := time.NewTicker(loopWait)
		defer tick.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
			}
			err := h.step()
			tick.Reset(loopWait)
			h.mu.Lock()
			switch {
			case errors.Is(err, lease.ErrNotHeld), errors.Is(err, lease.ErrForeignLeaderKey):
				h.lost = err
			case err != nil:
				h.failures++
				tick.Reset(100 * time.Millisecond)
				t.Logf("a cycle without renewal: %v", err)
			}
			h.mu.Unlock()
		}
	}()
	var once sync.Once
	stop = func() { once.Do(func() { cancel(); <-done }) }
	t.Cleanup(stop)
	return h, stop
}

// step runs one cycle.
func (h *holder) step() error {
	ctx, cancel := within(callTimeout)
	defer cancel()
	snap, err := h.store.Read(ctx)
	if err != nil {
		return err
	}
	h.lease.Observe(snap, h.clock.Now())
	sent := h.clock.Now()
	if err := h.keepSession(ctx); err != nil {
		return err
	}
	var step lease.Step
	_, open := h.lease.LatestEpoch()
	if open {
		step, err = h.lease.Renew(sent, h.ses.ID(), ttl, nil)
	} else {
		step, err = h.lease.Acquire(h.clock.Now(), sent, h.ses.ID(), ttl, true)
	}
	if err != nil {
		return err
	}
	result, err := h.store.Commit(ctx, step.Txn)
	before, last := h.lease.Deadline(), h.lease.LastRenewedAt()
	h.lease.RecordOutcome(step, result, err)
	h.mu.Lock()
	defer h.mu.Unlock()
	if now := h.clock.Now(); err == nil && open {
		h.renewals++
		h.least, h.longestGap = min(h.least, before-now), max(h.longestGap, now-last)
	}
	return err
}

func (h *holder) keepSession(ctx context.Context) error {
	if h.ses != nil {
		err := h.ses.Renew(ctx)
		if !errors.Is(err, dcs.ErrSessionLost) {
			return err
		}
	}
	ses, err := h.store.OpenSession(ctx, ttl)
	if err == nil {
		h.ses = ses
		h.mu.Lock()
		h.sessions++
		h.mu.Unlock()
	}
	return err
}

// maxUnnoticedGap is the longest time between renewals before the guard starts fencing. A Consul election may take
// longer. Failsafe mode must then keep the leader running, and no other member can acquire the lease if it is renewed
// within its TTL.
func maxUnnoticedGap() time.Duration { return lease.Validity(ttl) - lease.FenceHeadStart(ttl) }

// check asserts that the lease was renewed at the given interval, was never available to others, and matches the DCS.
func (h *holder) check(t *testing.T, s dcs.Store, sessions int, often time.Duration) {
	t.Helper()
	ctx, cancel := within(callTimeout)
	defer cancel()
	snap, err := s.Read(ctx)
	if err != nil {
		t.Fatalf("Read: %v", err)
	}
	item, _ := snap.Item(lease.KeyLease)
	record, err := lease.ParseRecord(item.Value)
	leader, _ := snap.Item(lease.KeyLeader)
	h.mu.Lock()
	defer h.mu.Unlock()
	if err != nil || record.Epoch != 1 || record.Holder != "pg1" || h.lost != nil {
		t.Errorf("the record is %s (%v, %v), want that of the first epoch", item.Value, err, h.lost)
	}
	if string(leader.Value) != "pg1" || leader.Session != h.ses.ID() {
		t.Errorf("the leader key is %+v, want one of the session %s", leader, h.ses.ID())
	}
	if h.sessions != sessions {
		t.Errorf("%d sessions were opened, want %d", h.sessions, sessions)
	}
	if h.longestGap > often {
		t.Errorf("there were %v between two renewals, want at most %v", h.longestGap, often)
	}
	t.Logf("longest time between renewals %v, smallest margin to the deadline %v, cycles without renewal %d",
		h.longestGap, h.least, h.failures)
}

// await waits until a condition on the holder's counters is true.
func (h *holder) await(what string, condition func() bool) {
	h.t.Helper()
	met := func() bool {
		h.mu.Lock()
		defer h.mu.Unlock()
		return condition()
	}
	for deadline := time.Now().Add(time.Minute); !met(); <-time.After(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			h.t.Fatalf("timed out waiting for: %s", what)
		}
	}
}

// awaitRenewals waits until the holder has renewed the lease n more times.
func (h *holder) awaitRenewals(n int) {
	h.t.Helper()
	h.mu.Lock()
	want := h.renewals + n
	h.mu.Unlock()
	h.await("the lease is renewed", func() bool { return h.renewals >= want })
}

// Sessions and the lease survive when the Consul leader is killed, frozen or restarted. The Store uses a single
// follower, as it would use a local agent.
func TestServerLeaderLost(t *testing.T) {
	for _, how := range []string{"killed", "frozen", "restarted"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			c := consulserver.Start(t, 3)
			leader := c.Leader()
			local := (leader + 1) % 3
			s := open(t, consul.Config{Addresses: c.URLs()[local : local+1]})
			h, stop := hold(t, s)
			h.awaitRenewals(1)
			switch how {
			case "killed":
				c.Kill(leader)
			case "frozen":
				c.Freeze(leader)
			default:
				c.Restart(leader)
			}
			<-time.After(8 * time.Second) // the duration of the fault
			switch how {
			case "killed":
				c.Restart(leader)
			case "frozen":
				c.Thaw(leader)
			}
			h.awaitRenewals(2)
			stop()
			h.check(t, s, 1, ttl)
		})
	}
}

// With several addresses, the Store fails over when its server stops.
func TestServerLost(t *testing.T) {
	t.Parallel()
	c := consulserver.Start(t, 3)
	for i := range 3 {
		urls := append(append([]string{}, c.URLs()[i:]...), c.URLs()[:i]...)
		s := open(t, consul.Config{Addresses: urls, Prefix: fmt.Sprintf("/service/lost%d", i)})
		h, stop := hold(t, s)
		h.awaitRenewals(1)
		c.Freeze(i)
		<-time.After(5 * time.Second) // the duration of the fault
		c.Thaw(i)
		h.awaitRenewals(2)
		stop()
		h.check(t, s, 1, ttl)
	}
}

// The session is invalidated by a restart of the local agent (hazard A8) or by an operator (A10). Either way a new one
// is opened and the leader keeps its lease.
func TestSessionInvalidated(t *testing.T) {
	t.Parallel()
	c := consulserver.StartWith(t, consulserver.Options{Servers: 1, Agents: 1})
	const agent = 1
	direct := open(t, consul.Config{Addresses: c.URLs()})
	s := open(t, consul.Config{Addresses: []string{c.Addr(agent)}})
	h, stop := hold(t, s)
	h.awaitRenewals(1)
	raw, err := api.NewClient(&api.Config{Address: c.Addr(0)})
	if err != nil {
		t.Fatal(err)
	}
	h.mu.Lock()
	id := h.ses.ID()
	h.mu.Unlock()
	if _, err := raw.Session().Destroy(id, nil); err != nil {
		t.Fatal(err)
	}
	h.await("a second session", func() bool { return h.sessions >= 2 })
	h.awaitRenewals(2)
	h.check(t, direct, 2, maxUnnoticedGap())
	start := time.Now()
	c.Restart(agent)
	t.Logf("the agent was restarted in %v", time.Since(start))
	h.await("a third session", func() bool { return h.sessions >= 3 })
	h.awaitRenewals(2)
	stop()
	h.check(t, direct, 3, maxUnnoticedGap())
}

// A query that hangs at a frozen leader does not block the watch, because Read detects the lag.
func TestWatchLeavesFrozenLeader(t *testing.T) {
	t.Parallel()
	c := consulserver.Start(t, 3)
	leader := c.Leader()
	s := open(t, consul.Config{Addresses: c.URLs()[(leader+1)%3 : (leader+1)%3+1]})
	other := open(t, consul.Config{Addresses: c.URLs()[(leader+2)%3 : (leader+2)%3+1]})
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	one, err := s.Watch(ctx, "k")
	if err != nil {
		t.Fatal(err)
	}
	all, err := s.Watch(ctx)
	if err != nil {
		t.Fatal(err)
	}
	waitForNotification(t, one, 5*time.Second, "the watch was established")
	waitForNotification(t, all, 5*time.Second, "the watch was established")
	drain(one)
	drain(all)
	c.Freeze(leader)
	start := time.Now()
	for put(other, "k", "v") != nil {
		if time.Since(start) > 30*time.Second {
			t.Fatal("no put succeeds while the leader is frozen")
		}
	}
	t.Logf("a put succeeded after %v", time.Since(start))
	stopReading := make(chan struct{})
	var reading sync.WaitGroup
	reading.Go(func() {
		for {
			select {
			case <-stopReading:
				return
			case <-time.After(500 * time.Millisecond):
				ctx, cancel := within(callTimeout)
				_, _ = s.Read(ctx)
				cancel()
			}
		}
	})
	waitForNotification(t, one, 15*time.Second, "a put after the election")
	waitForNotification(t, all, 15*time.Second, "a put after the election")
	t.Logf("both watches fired after %v", time.Since(start))
	close(stopReading)
	reading.Wait()
}

// The catalog reflects Update, which sends no request if nothing changed.
func TestRegistrar(t *testing.T) {
	c := consulserver.StartWith(t, consulserver.Options{Servers: 1, Agents: 1})
	proxy := faultproxy.New(t, c.Addr(1))
	s := open(t, consul.Config{Addresses: []string{proxy.Addr()}})
	raw, err := api.NewClient(&api.Config{Address: c.Addr(1)})
	if err != nil {
		t.Fatal(err)
	}
	r := s.NewRegistrar()
	v := consul.Service{Scope: "or_ders", Member: "pg1", ConnURL: "postgres://10.0.0.5:5433/postgres",
		APIURL: "http://10.0.0.5:8008/patroni",
		Role:   "replica", Tags: []string{"blue"}}
	update := func(v consul.Service) error {
		ctx, cancel := within(callTimeout)
		defer cancel()
		return r.Update(ctx, v)
	}
	shown := func() *api.AgentService { t.Helper(); return entry(t, raw, "or_ders/pg1") }
	if err := update(v); err != nil {
		t.Fatal(err)
	}
	if e := shown(); e == nil || e.Service != "or-ders" || e.Port != 5433 || fmt.Sprint(e.Tags) != "[blue replica]" {
		t.Errorf("the entry is %+v", e)
	}
	checks, err := raw.Agent().Checks()
	if err != nil || len(checks) != 1 {
		t.Errorf("checks %+v, %v", checks, err)
	}
	proxy.SetMode(faultproxy.Refuse)
	if err := update(v); err != nil {
		t.Errorf("requests were sent although nothing changed: %v", err)
	}
	v.Role = "primary"
	ctx, cancel := within(300 * time.Millisecond)
	err = r.Update(ctx, v)
	cancel()
	if err == nil {
		t.Error("no error although the agent is down")
	}
	proxy.SetMode(faultproxy.Pass)
	if err := update(v); err != nil {
		t.Fatal(err)
	}
	if e := shown(); e == nil || fmt.Sprint(e.Tags) != "[blue primary master]" {
		t.Errorf("the entry is %+v", e)
	}
	v.Stopped = true
	for range 2 {
		if err := update(v); err != nil {
			t.Fatal(err)
		}
		r.Invalidate()
		if e := shown(); e != nil {
			t.Errorf("the server is stopped, and the entry is %+v", e)
		}
	}
}

// entry returns the agent's catalog entry for a service ID, or nil.
func entry(t *testing.T, agent *api.Client, id string) *api.AgentService {
	t.Helper()
	all, err := agent.Agent().Services()
	if err != nil {
		t.Fatal(err)
	}
	return all[id]
}
