package agent_test

import (
	"context"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/sys/parallel"
	"github.com/pgregent/pgregent/internal/testing/fakepg"
)

// watchCacheStore imitates the Kubernetes store: it has a watch cache, prefers long sessions, and renews the session
// with the lease.
type watchCacheStore struct {
	readStore
	renewals atomic.Int64
	old      atomic.Pointer[dcs.Snapshot] // the cached content while watches lag; otherwise nil

	mu        sync.Mutex
	lease     dcs.Version // the version last returned
	firstSeen time.Time   // when that version was first returned
	last      *countedSession
}

func (s *watchCacheStore) Cached() (dcs.Snapshot, time.Duration, bool) {
	if old := s.old.Load(); old != nil {
		return *old, 0, true
	}
	snap, err := s.Store.Read(context.Background())
	s.mu.Lock()
	defer s.mu.Unlock()
	if it, _ := snap.Item(lease.KeyLease); it.Version != s.lease {
		s.lease, s.firstSeen = it.Version, time.Now()
	}
	return snap, time.Since(s.firstSeen), err == nil
}

func (s *watchCacheStore) Watch(ctx context.Context, keys ...string) (<-chan struct{}, error) {
	events, err := s.Store.Watch(ctx, keys...)
	notified := make(chan struct{}, 1)
	go func() {
		defer close(notified)
		for range events {
			if s.old.Load() == nil {
				parallel.Notify(notified)
			}
		}
	}()
	return notified, err
}

func (s *watchCacheStore) Limits() dcs.Limits {
	l := s.Store.Limits()
	l.PreferredTTL = 5 * time.Minute
	return l
}

func (s *watchCacheStore) OpenSession(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
	session, err := s.Store.OpenSession(ctx, ttl)
	last := &countedSession{Session: session, renewals: &s.renewals}
	last.renewed.Store(new(time.Now()))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last = last
	return last, err
}

func (s *watchCacheStore) Commit(ctx context.Context, txn dcs.Txn) (dcs.Result, error) {
	sent := time.Now()
	res, err := s.readStore.Commit(ctx, txn)
	if _, renews := res.Versions[lease.KeyLease]; renews && err == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.last.renewed.Store(&sent)
		return res, s.last.Session.Renew(ctx)
	}
	return res, err
}

type countedSession struct {
	dcs.Session
	renewals *atomic.Int64
	renewed  atomic.Pointer[time.Time]
}

func (s *countedSession) Renew(ctx context.Context) error {
	s.renewals.Add(1)
	s.renewed.Store(new(time.Now()))
	return s.Session.Renew(ctx)
}

func (s *countedSession) SinceRenewal() (time.Duration, bool) {
	return time.Since(*s.renewed.Load()), true
}

// With a watch cache, idle members only renew the lease and occasionally their sessions. A member reads the DCS before
// it acts, a leader change is as fast as without the cache, and an expired session is replaced promptly.
func TestWatchCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubbleWith(t, map[string]any{"ttl": 30, "loop_wait": 10, "retry_timeout": 10})
		stores, fakes := map[string]*watchCacheStore{}, map[string]*fakepg.Fake{}
		for _, name := range []string{"a", "b", "c"} {
			fakes[name] = b.make(name)
			stores[name] = &watchCacheStore{readStore: readStore{Store: b.nodes[name].store}}
			b.nodes[name].through = stores[name]
		}
		fakepg.ConnectPeers(fakes)
		for name := range fakes {
			b.start(name)
		}
		defer b.stop()
		b.until("healthy", time.Minute, b.healthy)
		<-time.After(5 * time.Minute) // Let the new cluster settle.
		for _, s := range stores {
			s.reads.Store(0)
			s.renewals.Store(0)
		}
		<-time.After(20 * time.Minute)
		for name, s := range stores {
			require.Zero(t, s.reads.Load(), "reads by %s in 20 minutes with leader %s", name, b.leader().name)
			require.LessOrEqual(t, s.renewals.Load(), int64(6), "renewals of its session by %s in 20 minutes", name)
			require.Equal(t, name == b.leader().name, s.renewals.Load() == 0,
				"the session of %s must be renewed; the leader renews its session with the lease", name)
		}

		l := b.leader()
		snap, err := l.store.Read(t.Context())
		require.NoError(t, err)
		key, _ := snap.Item(lease.KeyLeader)
		b.server.ExpireSession(key.Session)
		b.until("the member has a new session", 15*time.Second, func() bool {
			snap, err := l.store.Read(t.Context())
			now, ok := snap.Item(lease.KeyLeader)
			return err == nil && ok && now.Session != key.Session
		})
		require.Same(t, l, b.leader())

		// Watches may lag. A member whose cache lacks the pause must still not restart a crashed server.
		other := b.others()[0]
		<-time.After(time.Minute) // It is idle again.
		snap, err = other.store.Read(t.Context())
		require.NoError(t, err)
		stores[other.name].old.Store(&snap)
		b.writePause(true)
		other.fake.Process().Signal(syscall.SIGKILL)
		<-time.After(5 * time.Second)
		require.Nil(t, other.fake.Process(), "the member acted on cached DCS data")
		stores[other.name].old.Store(nil)
		b.pause(false)

		b.until("the cluster is healthy again", 20*time.Second, b.healthy)
		b.ask(l.name, other.name)
		b.until("the other member is the leader", 10*time.Second, func() bool { return b.healthy() && b.leader() == other })

		l.cancel()
		err = <-l.done
		require.NoError(t, err)
		l.done <- err // for stop
		b.until("the stopped member leaves the failsafe list", 35*time.Second, func() bool {
			snap, err := other.store.Read(t.Context())
			_, there := snap.Item("members/" + l.name)
			return err == nil && !there
		})
	})
}
