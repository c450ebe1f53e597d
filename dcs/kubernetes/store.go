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

// Store is a dcs.Store on the API server of Kubernetes. It is safe for concurrent use.
type Store struct {
	config Config
	below  string // what every key begins with
	kind   string // of the objects, as in the API's paths
	podded bool   // this program runs in a Pod
	pool   *pool
	clock  dcs.Clock

	ctx   context.Context // ends with Close
	close context.CancelFunc

	watches hedged.Watches[*endpoint, *follower]

	mu       sync.Mutex
	follower *follower           // nil while there is no watch
	seen     map[string]sighting // of sessions by their ID, and of a leader that is none of ours, by leader
	mine     map[string]*session // that this Store has opened, by their ID
	last     *cut                // the newest that is known
	pointed  pointed
	top      sight
	// when a transaction met that of another Store; 0: never
	conflict time.Duration

	joining sync.Map // member keys that were created in a Pod while the root is not written yet; see finishJoin

	turn    chan struct{} // holds one value while a transaction is under way
	signing chan struct{} // ... while a session is opened, renewed or closed
}

var _ dcs.Store = (*Store)(nil)

// An object holds 256 KiB of annotations, all names and values together.
const (
	maxValue = 128 << 10
	minTTL   = time.Second

	sessionSlack = 2 * time.Second

	// A renewal is a request, and an event for each member.
	restfulTTL = 10 * time.Minute
)

// Open connects to the API server and reads the cluster's keys once, so that wrong settings are found now. It tries
// until ctx ends, or for Config.Timeout when that has no deadline; an error that only other settings can mend is
// returned at once.
func Open(ctx context.Context, c Config) (*Store, error) {
	podded := len(c.Addresses) == 0
	c, err := c.normal()
	if err != nil {
		return nil, fmt.Errorf("kubernetes: %w", err)
	}
	s := &Store{config: c, below: c.below(), kind: "configmaps", podded: podded, pool: newPool(c), clock: dcs.ProcessClock(),
		seen: make(map[string]sighting), mine: make(map[string]*session),
		turn: make(chan struct{}, 1), signing: make(chan struct{}, 1)}
	if c.UseEndpoints {
		s.kind = "endpoints"
	}
	s.ctx, s.close = context.WithCancel(context.Background()) //nolint:forbidigo // ends with Close, not with the context of Open
	s.watches = hedged.Watches[*endpoint, *follower]{First: s.pool.First, Leave: s.pool.Leave, Logger: c.Logger,
		Name: "kubernetes", Closed: s.ctx}
	if _, err = s.Read(ctx); err == nil {
		err = s.elsewhere()
	}
	if err != nil {
		_ = s.Close()
		return nil, fmt.Errorf("kubernetes: cannot use %s: %w", strings.Join(c.Addresses, ", "), hedged.OpenError(err))
	}
	return s, nil
}

// Close implements dcs.Store. Calls that are under way end with dcs.ErrClosed, or dcs.ErrUnknown if they change
// something.
func (s *Store) Close() error {
	s.close()
	s.pool.idle()
	return nil
}

// Limits implements dcs.Store. All keys of a cluster together have 256 KiB, less what is compressed.
func (s *Store) Limits() dcs.Limits {
	return dcs.Limits{MinTTL: minTTL, MaxValue: maxValue, SessionSlack: sessionSlack, RestfulTTL: restfulTTL}
}

// Read implements dcs.Store. The keys in Endpoints or ConfigMaps are one cut; those in Pods are as new.
func (s *Store) Read(ctx context.Context) (dcs.Snapshot, error) {
	c, err := s.look(ctx)
	if err != nil {
		return dcs.Snapshot{}, err
	}
	s.compare(c)
	return s.snapshot(c), nil
}

// snapshot is a copy of the keys, as callers know them.
func (s *Store) snapshot(c *cut) (snap dcs.Snapshot) {
	for _, key := range sorted(c.items) {
		it := c.items[key]
		if rest, ok := strings.CutPrefix(key, s.below); ok {
			it.Key, it.Value = rest, slices.Clone(it.Value)
			snap.Items = append(snap.Items, it)
		}
	}
	return snap
}

// name is that of an object; the root's depends on the kind.
func (s *Store) name(object string) string {
	if object == root && !s.config.UseEndpoints {
		return s.config.scope() + "-leader"
	}
	return s.config.scope() + object
}

// look reads everything, sees to it that what was decided is written where Patroni looks for it, and ends the sessions
// whose time is over.
func (s *Store) look(ctx context.Context) (*cut, error) {
	for {
		known := s.newest()
		c, err := s.list(ctx)
		if err != nil {
			return nil, err
		}
		if number(c.version) < known { // it was asked after that
			s.restored(ctx)
		}
		if err = s.vanished(ctx, c); err == nil && s.putBack(c) {
			err = s.empty(ctx, c)
		}
		if err == nil {
			c, err = s.settle(ctx, c)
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
		c.read(s.silent)
		s.remember(c)
		return c, nil
	}
}

// remember keeps what a call has shown, for the next transaction, and for who asks without a request. Calls may end in
// another order than the server answered them, so nothing that is newer is lost.
func (s *Store) remember(c *cut) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.note(c)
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

// learn is remember for the object of the sessions: it is one more look at each of them.
func (s *Store) learn(o object) {
	s.due(&cut{objects: map[string]object{sessions: o}})
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.last != nil && o.number() > s.last.objects[sessions].number() {
		s.last = s.last.with(sessions, o)
	}
}

// unnoted is an object of which nothing is known but whether the server keeps notes of the one for sessions.
func (s *Store) unnoted() (o object) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.last != nil {
		o.Metadata.Managed = s.last.objects[sessions].Metadata.Managed
	}
	return o
}

// list asks for the objects and for the Pods, both at once. The server makes sure that its answer is the newest.
func (s *Store) list(ctx context.Context) (*cut, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var pods answer
	var podsErr error
	var wait sync.WaitGroup
	wait.Go(func() {
		pods, podsErr = s.call(ctx, hedged.Reading, request{method: http.MethodGet, path: "pods",
			query: s.config.selector()})
	})
	all, err := s.call(ctx, hedged.Reading, request{method: http.MethodGet, path: s.kind, query: s.config.selector()})
	if err != nil {
		cancel()
	}
	wait.Wait()
	if err = errors.Join(err, podsErr); err != nil {
		return nil, err
	}
	c, err := s.cut(all.Items, pods.Items)
	if err == nil {
		c.version, c.podsVersion = all.Metadata.Version, pods.Metadata.Version
	}
	return c, err
}

// cut is the cluster that objects and Pods make up.
func (s *Store) cut(objects, pods []object) (c *cut, err error) {
	c = &cut{objects: make(map[string]object), pods: make(map[string]object)}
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
	if c.book, err = decodeBook(c.objects[root].Metadata.Annotations[bookName]); err != nil {
		err = fmt.Errorf("%s/%s is damaged: %w; delete this annotation: the members elect a leader then, and go on", s.kind, s.name(root), err)
	}
	return c, err
}

// write changes the annotations of an object that is as it was read, or makes one that was not there. errStale: it was
// not so. subsets are those of Endpoints; nil leaves them as they are.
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
			// Without it, Endpoints that belong to no Service are deleted when Kubernetes' controllers start.
			next.Metadata.Annotations["control-plane.alpha.kubernetes.io/leader"] = ""
		}
		a, err := s.call(ctx, hedged.Once, request{method: http.MethodPost, path: s.kind, format: whole, body: next})
		if errors.Is(err, errStale) { // it is there
			err = cmp.Or(s.claim(ctx, name), errStale)
		}
		return a.object, err
	}
	a, err := s.call(ctx, hedged.Fenced, request{method: http.MethodPatch, path: s.kind + "/" + s.name(name),
		format: merge, body: patch(change, was, subsets)})
	if errors.Is(err, errAbsent) { // it was deleted
		err = fmt.Errorf("%w: %w", errStale, err)
	}
	return a.object, err
}

// patch is a change of annotations and subsets, if the object is as it was; nothing is known of it: however it is.
func patch(change map[string]*string, was object, subsets any) any {
	metadata := map[string]any{"annotations": change}
	if was.Metadata.Version != "" {
		metadata["resourceVersion"] = was.Metadata.Version
	}
	if was.notes() {
		metadata["managedFields"] = []any{struct{}{}} // which forgets them, and makes no new ones
	}
	all := map[string]any{"metadata": metadata}
	if subsets != nil {
		all["subsets"] = subsets
	}
	return all
}

// settle writes what was decided into the objects that lack it. Whoever meets it does that, as who has decided it may
// be gone.
func (s *Store) settle(ctx context.Context, c *cut) (*cut, error) {
	for _, name := range c.unwritten() {
		change := map[string]*string{bookName: new(strconv.FormatUint(c.book.At, 10))}
		for annotation, text := range c.book.Ahead[name] {
			change[annotation] = text
		}
		o, err := s.write(ctx, name, c.objects[name], change, nil)
		if err != nil {
			return nil, fmt.Errorf("what was decided for %s is not written there yet: %w", s.name(name), err)
		}
		c = c.with(name, o)
	}
	return c, nil
}
