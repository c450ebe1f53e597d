package kubernetes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/internal/hedged"
)

// Store is a dcs.Store on the Kubernetes API server. It is safe for concurrent use.
type Store struct {
	config     Config
	keyPrefix  string // prepended to every key
	objectKind string // "configmaps" or "endpoints"
	inPod      bool   // the in-cluster configuration is used
	pool       *pool
	clock      dcs.Clock

	ctx    context.Context // canceled by Close
	cancel context.CancelFunc

	watches hedged.Watches[*endpoint, *informer]

	mu                 sync.Mutex
	informer           *informer                   // nil while there is no watch
	observedValues     map[string]stalenessTracker // by session ID, and under "leader" for a Patroni leader
	ownSessions        map[string]*session         // opened by this Store, by ID
	cachedView         *clusterView                // the newest known view
	endpointSliceState endpointSliceState
	highWater          newestSeenTxn
	// ownPod is the podIdentity of the first Pod that was seen under this member's name. A later one is a replacement.
	ownPod string
	// Time of the last conflict with another Store's transaction; 0 if never.
	lastConflictAt time.Duration

	// joiningMembers holds the member keys that were created in a Pod and for which finishMemberKeyCreation has not succeeded yet.
	joiningMembers sync.Map

	lastSubsets atomic.Pointer[writtenSubsets]

	txnSlot     chan struct{} // held during a transaction
	sessionSlot chan struct{} // held while a session is opened, renewed or closed
}

var _ dcs.Store = (*Store)(nil)

// An object's annotations are limited to 256 KiB, including their names.
const (
	maxValue = 128 << 10
	minTTL   = time.Second

	maxExpiryDelay = 2 * time.Second

	// preferredTTL is long because each session renewal costs an API request, and a watch event for each member.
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
	s := &Store{config: c, keyPrefix: c.keyPrefix(), objectKind: "configmaps", inPod: inPod, pool: newPool(c), clock: dcs.ProcessClock(),
		observedValues: make(map[string]stalenessTracker), ownSessions: make(map[string]*session),
		txnSlot: make(chan struct{}, 1), sessionSlot: make(chan struct{}, 1)}
	if c.UseEndpoints {
		s.objectKind = "endpoints"
	}
	s.ctx, s.cancel = context.WithCancel(context.Background()) // ends with Close, not with the context of Open
	s.watches = hedged.Watches[*endpoint, *informer]{Preferred: s.pool.Preferred, Deprioritize: s.pool.Deprioritize, Logger: c.Logger,
		Name: "kubernetes", StoreContext: s.ctx}
	if _, err = s.Read(ctx); err == nil {
		err = s.checkMembersUseSameObjectKind()
	}
	if err != nil {
		_ = s.Close()
		return nil, fmt.Errorf("kubernetes: cannot open the DCS through the API server at %s: %w", strings.Join(c.Addresses, ", "), hedged.ClassifyOpenError(err))
	}
	return s, nil
}

// Close implements dcs.Store. Calls in flight fail with dcs.ErrClosed; writes may also match dcs.ErrUnknown.
func (s *Store) Close() error {
	s.cancel()
	s.pool.close()
	return nil
}

// Limits implements dcs.Store. In addition, the keys of one object share about 256 KiB.
func (s *Store) Limits() dcs.Limits {
	return dcs.Limits{MinTTL: minTTL, MaxValue: maxValue, MaxExpiryDelay: maxExpiryDelay, PreferredTTL: preferredTTL}
}

// Read implements dcs.Store. The keys in Endpoints or ConfigMaps form a consistent snapshot. Those in Pods come from a
// separate list that is equally up to date.
func (s *Store) Read(ctx context.Context) (dcs.Snapshot, error) {
	c, err := s.refreshView(ctx)
	if err != nil {
		return dcs.Snapshot{}, err
	}
	s.detectLaggingWatches(c)
	snap := s.snapshot(c)
	snap.HolderDeleted = s.isHolderPodDeleted(ctx, c)
	return snap, nil
}

// snapshot copies the keys of a view, without the prefix.
func (s *Store) snapshot(c *clusterView) (snap dcs.Snapshot) {
	for _, key := range slices.Sorted(maps.Keys(c.items)) {
		it := c.items[key]
		if rest, ok := strings.CutPrefix(key, s.keyPrefix); ok {
			it.Key, it.Value = rest, slices.Clone(it.Value)
			snap.Items = append(snap.Items, it)
		}
	}
	return snap
}

// objectName returns the name of an object. The leader object's name depends on the kind.
func (s *Store) objectName(object string) string {
	if object == leaderObjectSuffix && !s.config.UseEndpoints {
		return s.config.scope() + "-leader"
	}
	return s.config.scope() + object
}

// refreshView reads all objects, writes pending changes to where Patroni expects them, and expires sessions.
func (s *Store) refreshView(ctx context.Context) (*clusterView, error) {
	for {
		known := s.newestListVersion()
		c, err := s.listObjectsAndPods(ctx)
		if err != nil {
			return nil, err
		}
		if parseResourceVersion(c.objectsVersion) < known { // a later request returned an older version
			s.dropCacheAfterEtcdRestore(ctx)
		}
		if err = s.relabelMissingObjects(ctx, c); err == nil && s.isLeaderObjectRolledBack(c) {
			err = s.clearRolledBackLeaderObject(ctx, c)
		}
		if err == nil {
			c, err = s.applyPendingWrites(ctx, c)
		}
		if err == nil {
			c, err = s.expireSessions(ctx, c)
		}
		if errors.Is(err, errObjectModified) {
			continue
		}
		if err != nil {
			return nil, err
		}
		c.buildItemsFromObjects(s.patroniLeaderExpired)
		s.cacheView(c)
		return c, nil
	}
}

// cacheView merges a view into the cache for the next transaction and for Cached. Calls may finish out of order, so
// newer data is never overwritten.
func (s *Store) cacheView(c *clusterView) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.recordNewestSeenTxn(c)
	if v := s.config.Service; v != nil && s.ownPod == "" {
		s.ownPod = podIdentity(c.pods[v.Pod])
	}
	if last := s.cachedView; last != nil {
		if parseResourceVersion(last.objectsVersion) > parseResourceVersion(c.objectsVersion) {
			last, c = c, last
		}
		if next, err := mergeViews(c, last); err == nil {
			c = next
		}
	}
	s.cachedView = c
}

// cacheSessionsObject caches the sessions object and counts it as an observation of each session.
func (s *Store) cacheSessionsObject(o object) {
	s.expiredSessions(&clusterView{objects: map[string]object{sessionsSuffix: o}})
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cachedView != nil && o.resourceVersion() > s.cachedView.objects[sessionsSuffix].resourceVersion() {
		s.cachedView = s.cachedView.withObject(sessionsSuffix, o)
	}
}

// cachedSessionsManagedFields returns an object that has only the cached managedFields of the sessions object.
func (s *Store) cachedSessionsManagedFields() (o object) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cachedView != nil {
		o.Metadata.Managed = s.cachedView.objects[sessionsSuffix].Metadata.Managed
	}
	return o
}

// listObjectsAndPods reads the objects and the Pods concurrently, with consistent reads.
func (s *Store) listObjectsAndPods(ctx context.Context) (*clusterView, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var pods response
	var podsErr error
	var wait sync.WaitGroup
	wait.Go(func() {
		pods, podsErr = s.call(ctx, hedged.ReadOnly, request{method: http.MethodGet, path: "pods",
			query: s.config.labelSelector()})
	})
	all, err := s.call(ctx, hedged.ReadOnly, request{method: http.MethodGet, path: s.objectKind, query: s.config.labelSelector()})
	if err != nil {
		cancel()
	}
	wait.Wait()
	if err = errors.Join(err, podsErr); err != nil {
		return nil, err
	}
	c, err := s.buildView(all.Items, pods.Items)
	if err == nil {
		c.objectsVersion, c.podsVersion = all.Metadata.Version, pods.Metadata.Version
	}
	return c, err
}

// buildView builds a view from objects and Pods.
func (s *Store) buildView(objects, pods []object) (c *clusterView, err error) {
	c = &clusterView{objects: make(map[string]object), pods: make(map[string]object)}
	for _, name := range objectSuffixes() {
		i := slices.IndexFunc(objects, func(o object) bool { return o.Metadata.Name == s.objectName(name) })
		if i >= 0 {
			c.objects[name] = objects[i]
			c.newestVersion = max(c.newestVersion, objects[i].resourceVersion())
		}
	}
	for _, p := range pods {
		c.pods[p.Metadata.Name] = p
	}
	if c.txnLog, err = decodeTxnLog(c.objects[leaderObjectSuffix].Metadata.Annotations[txnLogAnnotation]); err != nil {
		err = fmt.Errorf("%s/%s is corrupt: %w; delete this annotation, and the members will elect a leader",
			s.objectKind, s.objectName(leaderObjectSuffix), err)
	}
	return c, err
}

// writeObject applies change to an object's annotations. was is the object as it was last read; if it did not exist,
// writeObject creates it. It returns errObjectModified if the object has changed since. subsets are the Endpoints
// subsets; nil leaves them unchanged.
func (s *Store) writeObject(ctx context.Context, name string, was object, change map[string]*string, subsets any) (object,
	error) {
	next := struct {
		object
		Subsets any `json:"subsets,omitempty"`
	}{Subsets: subsets}
	next.Metadata.Name = s.objectName(name)
	if was.Metadata.Version == "" {
		next.Metadata.Labels, next.Metadata.Annotations = s.config.labels(), withAnnotationChanges(nil, change)
		if name != leaderObjectSuffix && s.config.UseEndpoints {
			// Without this, the Kubernetes controllers delete Endpoints that have no Service when they start.
			next.Metadata.Annotations["control-plane.alpha.kubernetes.io/leader"] = ""
		}
		a, err := s.call(ctx, hedged.AtMostOnce, request{method: http.MethodPost, path: s.objectKind, contentType: formatJSON, body: next})
		if errors.Is(err, errObjectModified) { // it already exists
			err = cmp.Or(s.restoreLabels(ctx, name), errObjectModified)
		}
		return a.object, err
	}
	a, err := s.call(ctx, hedged.Conditional, request{method: http.MethodPatch, path: s.objectKind + "/" + s.objectName(name),
		contentType: formatMergePatch, body: mergePatch(change, was, subsets)})
	if errors.Is(err, errObjectNotFound) { // it was deleted
		err = fmt.Errorf("%w: %w", errObjectModified, err)
	}
	return a.object, err
}

// mergePatch returns a merge patch for annotations and subsets, conditional on the resourceVersion of the object as it
// was last read (was), if that has one.
func mergePatch(change map[string]*string, was object, subsets any) any {
	metadata := map[string]any{"annotations": change}
	if was.Metadata.Version != "" {
		metadata["resourceVersion"] = was.Metadata.Version
	}
	if was.hasUnusedManagedFields() {
		metadata["managedFields"] = []any{struct{}{}} // this value clears managedFields and stops the server from tracking them
	}
	all := map[string]any{"metadata": metadata}
	if subsets != nil {
		all["subsets"] = subsets
	}
	return all
}

// applyPendingWrites writes committed changes to the objects that lack them. Any Store does this, because the one that
// committed them may have died.
func (s *Store) applyPendingWrites(ctx context.Context, c *clusterView) (*clusterView, error) {
	for _, name := range c.objectsWithPendingChanges() {
		change := map[string]*string{txnLogAnnotation: new(strconv.FormatUint(c.txnLog.At, 10))}
		maps.Copy(change, c.txnLog.Ahead[name])
		o, err := s.writeObject(ctx, name, c.objects[name], change, nil)
		if err != nil {
			return nil, fmt.Errorf("apply committed changes to %s: %w", s.objectName(name), err)
		}
		c = c.withObject(name, o)
	}
	return c, nil
}
