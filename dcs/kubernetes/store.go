package kubernetes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/internal/hedged"
)

// Store is a dcs.Store on the Kubernetes API server. It is safe for concurrent use.
type Store struct {
	config    Config
	keyPrefix string // prepended to every key
	kind      string // "configmaps" or "endpoints"
	inPod     bool   // the in-cluster configuration is used
	pool      *pool
	clock     dcs.Clock

	ctx   context.Context // canceled by Close
	close context.CancelFunc

	watches hedged.Watches[*endpoint, *follower]

	mu          sync.Mutex
	follower    *follower              // nil while there is no watch
	seen        map[string]observation // by session ID, and under "leader" for a Patroni leader
	ownSessions map[string]*session    // opened by this Store, by ID
	last        *view                  // the newest known view
	sliceState  sliceState
	highWater   highWaterMark
	// Time of the last conflict with another Store's transaction; 0 if never.
	conflict time.Duration

	joining sync.Map // member keys that were created in a Pod while the root is not written yet; see finishJoin

	txnSlot     chan struct{} // held during a transaction
	sessionSlot chan struct{} // held while a session is opened, renewed or closed
}

var _ dcs.Store = (*Store)(nil)

// An object's annotations are limited to 256 KiB, including their names.
const (
	maxValue = 128 << 10
	minTTL   = time.Second

	sessionSlack = 2 * time.Second

	// A renewal costs a request, and an event for each member.
	preferredTTL = 10 * time.Minute
)

// Open connects to the API server and reads the cluster's keys once to detect wrong settings. It retries until ctx is
// done, or for Config.Timeout if ctx has no deadline, but returns configuration errors immediately.
func Open(ctx context.Context, c Config) (*Store, error) {
	inPod := len(c.Addresses) == 0
	c, err := c.normalize()
	if err != nil {
		return nil, fmt.Errorf("kubernetes: %w", err)
	}
	s := &Store{config: c, keyPrefix: c.keyPrefix(), kind: "configmaps", inPod: inPod, pool: newPool(c), clock: dcs.ProcessClock(),
		seen: make(map[string]observation), ownSessions: make(map[string]*session),
		txnSlot: make(chan struct{}, 1), sessionSlot: make(chan struct{}, 1)}
	if c.UseEndpoints {
		s.kind = "endpoints"
	}
	s.ctx, s.close = context.WithCancel(context.Background()) // ends with Close, not with the context of Open
	s.watches = hedged.Watches[*endpoint, *follower]{First: s.pool.First, Deprioritize: s.pool.Deprioritize, Logger: c.Logger,
		Name: "kubernetes", Closed: s.ctx}
	if _, err = s.Read(ctx); err == nil {
		err = s.checkObjectKind()
	}
	if err != nil {
		_ = s.Close()
		return nil, fmt.Errorf("kubernetes: cannot use %s: %w", strings.Join(c.Addresses, ", "), hedged.OpenError(err))
	}
	return s, nil
}

// Close implements dcs.Store. Calls in flight fail with dcs.ErrClosed; writes may also match dcs.ErrUnknown.
func (s *Store) Close() error {
	s.close()
	s.pool.idle()
	return nil
}

// Limits implements dcs.Store. In addition, a cluster's keys share about 256 KiB, after compression.
func (s *Store) Limits() dcs.Limits {
	return dcs.Limits{MinTTL: minTTL, MaxValue: maxValue, MaxExpiryDelay: sessionSlack, PreferredTTL: preferredTTL}
}

// Read implements dcs.Store. The keys in Endpoints or ConfigMaps form a consistent snapshot. Those in Pods come from a
// separate list that is equally up to date.
func (s *Store) Read(ctx context.Context) (dcs.Snapshot, error) {
	c, err := s.refresh(ctx)
	if err != nil {
		return dcs.Snapshot{}, err
	}
	s.compare(c)
	return s.snapshot(c), nil
}

// snapshot copies the keys of a view, without the prefix.
func (s *Store) snapshot(c *view) (snap dcs.Snapshot) {
	for _, key := range sorted(c.items) {
		it := c.items[key]
		if rest, ok := strings.CutPrefix(key, s.keyPrefix); ok {
			it.Key, it.Value = rest, slices.Clone(it.Value)
			snap.Items = append(snap.Items, it)
		}
	}
	return snap
}

// name returns the name of an object. The root's name depends on the kind.
func (s *Store) name(object string) string {
	if object == root && !s.config.UseEndpoints {
		return s.config.scope() + "-leader"
	}
	return s.config.scope() + object
}

// refresh reads all objects, writes pending changes to where Patroni expects them, and expires sessions.
func (s *Store) refresh(ctx context.Context) (*view, error) {
	for {
		known := s.newest()
		c, err := s.list(ctx)
		if err != nil {
			return nil, err
		}
		if number(c.version) < known { // a later request returned an older version
			s.restored(ctx)
		}
		if err = s.recoverUnlabeled(ctx, c); err == nil && s.isRolledBack(c) {
			err = s.empty(ctx, c)
		}
		if err == nil {
			c, err = s.applyPending(ctx, c)
		}
		if err == nil {
			c, err = s.expire(ctx, c)
		}
		if errors.Is(err, errStale) {
			continue
		}
		if err != nil {
			return nil, err
		}
		c.read(s.patroniLeaderExpired)
		s.remember(c)
		return c, nil
	}
}

// remember merges a view into the cache for the next transaction and for Cached. Calls may finish out of order, so
// newer data is never overwritten.
func (s *Store) remember(c *view) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.advanceHighWater(c)
	if last := s.last; last != nil {
		if number(last.version) > number(c.version) {
			last, c = c, last
		}
		if next, err := union(c, last); err == nil {
			c = next
		}
	}
	s.last = c
}

// rememberSessions caches the sessions object and counts it as an observation of each session.
func (s *Store) rememberSessions(o object) {
	s.due(&view{objects: map[string]object{sessions: o}})
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.last != nil && o.number() > s.last.objects[sessions].number() {
		s.last = s.last.with(sessions, o)
	}
}

// sessionsManagedFields returns an object that has only the cached managedFields of the sessions object.
func (s *Store) sessionsManagedFields() (o object) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.last != nil {
		o.Metadata.Managed = s.last.objects[sessions].Metadata.Managed
	}
	return o
}

// list reads the objects and the Pods concurrently, with consistent reads.
func (s *Store) list(ctx context.Context) (*view, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var pods response
	var podsErr error
	var wait sync.WaitGroup
	wait.Go(func() {
		pods, podsErr = s.call(ctx, hedged.ReadOnly, request{method: http.MethodGet, path: "pods",
			query: s.config.selector()})
	})
	all, err := s.call(ctx, hedged.ReadOnly, request{method: http.MethodGet, path: s.kind, query: s.config.selector()})
	if err != nil {
		cancel()
	}
	wait.Wait()
	if err = errors.Join(err, podsErr); err != nil {
		return nil, err
	}
	c, err := s.view(all.Items, pods.Items)
	if err == nil {
		c.version, c.podsVersion = all.Metadata.Version, pods.Metadata.Version
	}
	return c, err
}

// view builds a view from objects and Pods.
func (s *Store) view(objects, pods []object) (c *view, err error) {
	c = &view{objects: make(map[string]object), pods: make(map[string]object)}
	for _, name := range parts() {
		i := slices.IndexFunc(objects, func(o object) bool { return o.Metadata.Name == s.name(name) })
		if i >= 0 {
			c.objects[name] = objects[i]
			c.newest = max(c.newest, objects[i].number())
		}
	}
	for _, p := range pods {
		c.pods[p.Metadata.Name] = p
	}
	if c.txnLog, err = decodeTxnLog(c.objects[root].Metadata.Annotations[txnLogAnnotation]); err != nil {
		err = fmt.Errorf("%s/%s is corrupt: %w; delete this annotation, and the members will elect a leader",
			s.kind, s.name(root), err)
	}
	return c, err
}

// write changes the annotations of the object was, or creates it if it did not exist. It returns errStale if the object
// has changed since. subsets are the Endpoints subsets; nil leaves them unchanged.
func (s *Store) write(ctx context.Context, name string, was object, change map[string]*string, subsets any) (object,
	error) {
	next := struct {
		object
		Subsets any `json:"subsets,omitempty"`
	}{Subsets: subsets}
	next.Metadata.Name = s.name(name)
	if was.Metadata.Version == "" {
		next.Metadata.Labels, next.Metadata.Annotations = s.config.labels(), changed(nil, change)
		if name != root && s.config.UseEndpoints {
			// Without this, the Kubernetes controllers delete Endpoints that have no Service when they start.
			next.Metadata.Annotations["control-plane.alpha.kubernetes.io/leader"] = ""
		}
		a, err := s.call(ctx, hedged.AtMostOnce, request{method: http.MethodPost, path: s.kind, format: formatJSON, body: next})
		if errors.Is(err, errStale) { // it already exists
			err = cmp.Or(s.claim(ctx, name), errStale)
		}
		return a.object, err
	}
	a, err := s.call(ctx, hedged.Conditional, request{method: http.MethodPatch, path: s.kind + "/" + s.name(name),
		format: formatMergePatch, body: patch(change, was, subsets)})
	if errors.Is(err, errAbsent) { // it was deleted
		err = fmt.Errorf("%w: %w", errStale, err)
	}
	return a.object, err
}

// patch returns a merge patch for annotations and subsets, conditional on the resourceVersion of was if it has one.
func patch(change map[string]*string, was object, subsets any) any {
	metadata := map[string]any{"annotations": change}
	if was.Metadata.Version != "" {
		metadata["resourceVersion"] = was.Metadata.Version
	}
	if was.hasUnusedManagedFields() {
		metadata["managedFields"] = []any{struct{}{}} // clears them and stops the tracking
	}
	all := map[string]any{"metadata": metadata}
	if subsets != nil {
		all["subsets"] = subsets
	}
	return all
}

// applyPending writes committed changes to the objects that lack them. Any Store does this, because the one that
// committed them may have died.
func (s *Store) applyPending(ctx context.Context, c *view) (*view, error) {
	for _, name := range c.unwritten() {
		change := map[string]*string{txnLogAnnotation: new(strconv.FormatUint(c.txnLog.At, 10))}
		for annotation, text := range c.txnLog.Ahead[name] {
			change[annotation] = text
		}
		o, err := s.write(ctx, name, c.objects[name], change, nil)
		if err != nil {
			return nil, fmt.Errorf("apply committed changes to %s: %w", s.name(name), err)
		}
		c = c.with(name, o)
	}
	return c, nil
}
