package kubernetes

import (
	"context"
	"maps"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

// follower caches the cluster from two watch streams, one for the objects and one for the Pods. All watches of a Store
// share one follower, which runs as long as there is a watch.
type follower struct {
	store      *Store
	stop       context.CancelFunc
	watchAdded chan struct{} // signaled when a watch is added

	mu        sync.Mutex
	targets   map[*target]struct{}
	view      *view         // nil while there are no streams
	lastEvent time.Duration // time of the last event on the objects' stream
}

// target is one call of Watch.
type target struct {
	keys     map[string]bool // full keys; empty for all
	ch       chan struct{}
	versions map[string]dcs.Version // at the last notification; nil before the first
}

// follow adds a watch until ctx is done.
func (s *Store) follow(ctx context.Context, t *target) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.follower == nil {
		followCtx, stop := context.WithCancel(s.ctx)
		f := &follower{store: s, stop: stop, watchAdded: make(chan struct{}, 1), targets: make(map[*target]struct{})}
		s.follower = f
		go s.watches.Keep(followCtx, f, f.serve)
	}
	f := s.follower
	f.mu.Lock()
	f.targets[t] = struct{}{}
	f.mu.Unlock()
	notify(f.watchAdded)
	context.AfterFunc(ctx, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.targets, t)
		close(t.ch)
		if len(f.targets) == 0 {
			f.stop()
			s.follower = nil
		}
	})
}

// notify signals a channel of capacity one without blocking.
func notify(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default: // already signaled
	}
}

// Cached implements dcs.Store. It returns the keys as known from the watch streams and this Store's own calls, and
// the time since the last message from the server. The snapshot may lag behind Read, but includes all writes of this
// Store. ok is false while no stream is running.
func (s *Store) Cached() (snap dcs.Snapshot, age time.Duration, ok bool) {
	s.mu.Lock()
	f := s.follower
	s.mu.Unlock()
	if f == nil {
		return snap, 0, false
	}
	f.mu.Lock()
	lastEvent, exists := f.lastEvent, f.view != nil
	f.mu.Unlock()
	c := s.latest()
	if !exists || c == nil {
		return snap, 0, false
	}
	return s.snapshot(c), s.clock.Now() - lastEvent, true
}

// latest returns the newest cached view, or nil.
func (s *Store) latest() *view {
	s.mu.Lock()
	last, f := s.last, s.follower
	s.mu.Unlock()
	if last == nil {
		return nil
	}
	next := *last
	if f != nil {
		f.mu.Lock()
		shown := f.view
		f.mu.Unlock()
		if shown != nil {
			merged, err := union(shown, last)
			if err != nil {
				return nil
			}
			next = *merged
		}
	}
	next.read(s.patroniLeaderExpired)
	return &next
}

// union returns the view shown, updated with the objects that are newer in other.
func union(shown, other *view) (*view, error) {
	next := *shown
	next.objects, next.pods = maps.Clone(shown.objects), maps.Clone(shown.pods)
	for name, o := range other.objects {
		if o.number() > max(number(shown.version), shown.objects[name].number()) {
			next.objects[name] = o
			next.newest = max(next.newest, o.number())
		}
	}
	for name, o := range other.pods {
		if o.number() > max(number(shown.podsVersion), shown.pods[name].number()) {
			next.pods[name] = o
		}
	}
	var err error
	next.txnLog, err = decodeTxnLog(next.objects[root].Metadata.Annotations[txnLogAnnotation])
	return &next, err
}

// number parses a resourceVersion for comparison.
func number(version string) int64 {
	n, _ := strconv.ParseInt(version, 10, 64)
	return n
}

// serve follows both streams until one fails. It also expires sessions, because no event would announce their expiry.
func (f *follower) serve(ctx context.Context, e *endpoint) (established bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c, err := f.store.list(ctx)
	if err != nil {
		return false, err
	}
	defer f.setView(nil)
	events, broken, from, podsFrom := make(chan event), make(chan error, 2), c.version, c.podsVersion
	go func() { broken <- f.store.tail(ctx, e, f.store.kind, from, events) }()
	go func() { broken <- f.store.tail(ctx, e, "pods", podsFrom, events) }()
	lastEvent := f.store.clock.Now()
	for {
		next, err := f.notifyChanged(ctx, c, lastEvent)
		if err != nil {
			return true, err
		}
		timer := time.NewTimer(next)
		select {
		case ev := <-events:
			if !ev.pod {
				lastEvent = f.store.clock.Now()
			}
			c, err = f.store.apply(c, ev)
		case <-f.watchAdded:
		case <-timer.C:
		case err = <-broken:
		}
		timer.Stop()
		if err != nil {
			return true, err
		}
	}
}

// setView stores the cached view.
func (f *follower) setView(c *view) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.view = c
}

// notifyChanged notifies the watches whose keys have changed, and returns the time until it must run again.
func (f *follower) notifyChanged(ctx context.Context, c *view, lastEvent time.Duration) (next time.Duration, err error) {
	f.store.mu.Lock()
	f.store.advanceHighWater(c)
	f.store.mu.Unlock()
	expired, next := f.store.due(c)
	if len(expired) > 0 {
		// Expiring them causes an event. The streams may lag, so read from the server first.
		now, err := f.store.refresh(ctx)
		if err != nil {
			return 0, err
		}
		f.store.compare(now)
		next = leaderPollInterval
	}
	c.read(f.store.patroniLeaderExpired)
	if it := c.items[leader]; strings.HasPrefix(it.Session, patroniSessionPrefix) {
		next = min(next, leaderPollInterval)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.view, f.lastEvent = c, lastEvent
	for t := range f.targets {
		t.notifyIfChanged(c)
	}
	return next, nil
}

// notifyIfChanged notifies the watch if one of its keys has changed.
func (t *target) notifyIfChanged(c *view) {
	versions := make(map[string]dcs.Version)
	for key, it := range c.items {
		if len(t.keys) == 0 || t.keys[key] {
			versions[key] = it.Version
		}
	}
	if t.versions == nil || !maps.Equal(versions, t.versions) {
		t.versions = versions
		notify(t.ch)
	}
}
