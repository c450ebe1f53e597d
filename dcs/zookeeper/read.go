package zookeeper

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/go-zookeeper/zk"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/internal/hedged"
)

// dirMarker is the data of a node that was written but is a directory. It is stored in the DCS, so it must not change.
const dirMarker = "pgregent: this node is a folder\n"

// node is a znode with its data and metadata.
type node struct {
	path string
	data []byte
	stat zk.Stat
}

// isKey reports whether a node is a key; see the package comment. A nil node is absent.
func (n *node) isKey() bool {
	return n != nil && (n.stat.Version > 0 || len(n.data) > 0) && string(n.data) != dirMarker
}

// version returns the key's version, or dcs.Absent.
func (n *node) version() dcs.Version {
	if !n.isKey() {
		return dcs.Absent
	}
	return dcs.Version(n.stat.Mzxid)
}

// Read implements dcs.Store.
func (s *Store) Read(ctx context.Context) (dcs.Snapshot, error) {
	ctx, cancel := s.withTimeout(ctx)
	defer cancel()
	var last error
	for {
		l, err := s.acquire(ctx)
		if err != nil {
			return dcs.Snapshot{}, withLastError(err, last)
		}
		if err = s.barrier(ctx, l); err == nil {
			var nodes []*node
			if nodes, err = s.collect(ctx, l); err == nil {
				return s.snapshot(nodes), nil
			}
		}
		if !isRetryable(err) || errors.Is(err, errChanged) {
			return dcs.Snapshot{}, fmt.Errorf("%s: %w", l.server(), err)
		}
		if !cancelled(ctx) {
			l.stop(err) // the next connection goes to another server
		}
		last = err
	}
}

// isRetryable reports whether the request may succeed on another connection.
func isRetryable(err error) bool { return isNoResponse(err) || errors.Is(err, zk.ErrSessionExpired) }

// withLastError adds the error of the previous attempt to the error that ended a call.
func withLastError(err, last error) error {
	if last == nil || errors.Is(err, dcs.ErrClosed) {
		return err
	}
	return hedged.Failures{err, last}
}

func (s *Store) snapshot(nodes []*node) dcs.Snapshot {
	var snap dcs.Snapshot
	for _, n := range nodes {
		if n.path == s.prefix || !n.isKey() {
			continue
		}
		it := dcs.Item{Key: s.keyOf(n.path), Value: n.data, Version: n.version()}
		if n.stat.EphemeralOwner != 0 {
			it.Session = sessionID(n.stat.EphemeralOwner)
		}
		snap.Items = append(snap.Items, it)
	}
	slices.SortFunc(snap.Items, func(a, b dcs.Item) int { return strings.Compare(a.Key, b.Key) })
	return snap
}

// errChanged reports that the tree changed while it was being read.
var errChanged = errors.New("the keys changed during the read")

// collect returns a consistent snapshot of the prefix and all nodes under it. A node's mzxid is its last change, its
// czxid its creation, and its pzxid the last creation or deletion of a child.
//
// Usually the snapshot is at the zxid that the server was known to have before the first read: a node whose three zxids
// are not newer has not changed since. Otherwise all nodes are read again. If both passes agree, the snapshot was valid
// between them.
func (s *Store) collect(ctx context.Context, l *link) ([]*node, error) {
	for {
		z := l.zxid()
		nodes, err := s.walk(ctx, l)
		if err == nil && !unchangedSince(nodes, z) {
			err = s.verify(ctx, l, nodes)
		}
		if !errors.Is(err, errChanged) {
			return nodes, err
		}
		if err := ctx.Err(); err != nil {
			return nil, fmt.Errorf("%w: %w: %w", errTimeout, errChanged, context.Cause(ctx))
		}
	}
}

// unchangedSince reports whether no node has changed after z.
func unchangedSince(nodes []*node, z int64) bool {
	return !slices.ContainsFunc(nodes, func(n *node) bool { return max(n.stat.Czxid, n.stat.Mzxid, n.stat.Pzxid) > z })
}

// walk reads the tree level by level. The nodes of the previous Read are prefetched concurrently, so the levels cost no
// extra round trips unless nodes were created or deleted.
func (s *Store) walk(ctx context.Context, l *link) (all []*node, err error) {
	known, err := s.prefetch(ctx, l)
	if err != nil {
		return nil, err
	}
	for level := []string{s.prefix}; len(level) > 0; {
		nodes, err := gather(ctx, level, func(ctx context.Context, path string) (*node, error) {
			if a, ok := known[path]; ok {
				return a.node, nil
			}
			return get(ctx, l, path)
		})
		if err != nil {
			return nil, err
		}
		var parents []*node
		for _, n := range nodes {
			switch {
			case n == nil && len(all) == 0:
				return nil, nil // the prefix does not exist
			case n == nil:
				return nil, errChanged
			case n.stat.NumChildren > 0:
				parents = append(parents, n)
			}
		}
		all = append(all, nodes...)
		names, err := gather(ctx, parents, func(ctx context.Context, n *node) ([]string, error) {
			c := known[n.path].children
			if c == nil {
				var err error
				if c, err = list(ctx, l, n.path); err != nil {
					return nil, err
				}
			}
			if c.pzxid != n.stat.Pzxid { // the children were listed at a different time
				return nil, errChanged
			}
			return c.paths, nil
		})
		if err != nil {
			return nil, err
		}
		level = slices.Concat(names...)
	}
	s.remember(all)
	return all, nil
}

// verify returns errChanged if any node has changed since it was read.
func (s *Store) verify(ctx context.Context, l *link, nodes []*node) error {
	_, err := gather(ctx, nodes, func(ctx context.Context, n *node) (struct{}, error) {
		stat, err := exists(ctx, l, n.path)
		if err == nil && (stat == nil || stat.Czxid != n.stat.Czxid || stat.Mzxid != n.stat.Mzxid ||
			stat.Pzxid != n.stat.Pzxid) {
			err = errChanged
		}
		return struct{}{}, err
	})
	return err
}

// get reads one node. It returns nil if the node does not exist.
func get(ctx context.Context, l *link, path string) (*node, error) {
	n, err := hedgedRequest(ctx, l, func(c *zk.Conn) (*node, error) {
		data, stat, err := c.Get(path)
		if err != nil {
			return nil, err
		}
		return &node{path: path, data: bytes.Clone(data), stat: *stat}, nil
	})
	if errors.Is(err, zk.ErrNoNode) {
		return nil, nil
	}
	return n, err
}

// listing holds the paths of a node's children at a given pzxid.
type listing struct {
	paths []string
	pzxid int64
}

func list(ctx context.Context, l *link, path string) (*listing, error) {
	c, err := hedgedRequest(ctx, l, func(c *zk.Conn) (*listing, error) {
		names, stat, err := c.Children(path)
		if err != nil {
			return nil, err
		}
		for i := range names {
			names[i] = path + "/" + names[i]
		}
		return &listing{names, stat.Pzxid}, nil
	})
	if errors.Is(err, zk.ErrNoNode) {
		err = errChanged
	}
	return c, err
}

// prefetched is the result of prefetching one path.
type prefetched struct {
	node     *node
	children *listing // nil if not requested or the node is gone
}

// prefetch reads all nodes of the previous Read concurrently.
func (s *Store) prefetch(ctx context.Context, l *link) (map[string]prefetched, error) {
	type query struct {
		path     string
		children bool
	}
	var queries []query
	s.mu.Lock()
	for path, parent := range s.seen {
		queries = append(queries, query{path, false})
		if parent {
			queries = append(queries, query{path, true})
		}
	}
	s.mu.Unlock()
	results, err := gather(ctx, queries, func(ctx context.Context, q query) (a prefetched, err error) {
		if !q.children {
			a.node, err = get(ctx, l, q.path)
		} else if a.children, err = list(ctx, l, q.path); errors.Is(err, errChanged) {
			err = nil
		}
		return a, err
	})
	known := map[string]prefetched{}
	for i, a := range results {
		q := queries[i]
		k := known[q.path]
		if q.children {
			k.children = a.children
		} else {
			k.node = a.node
		}
		known[q.path] = k
	}
	return known, err
}

func (s *Store) remember(all []*node) {
	seen := map[string]bool{}
	for _, n := range all {
		seen[n.path] = n.stat.NumChildren > 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.seen = seen
}

// gather calls ask concurrently for all elements. It returns the first error, preferring others to errChanged.
func gather[T, R any](ctx context.Context, list []T, ask func(context.Context, T) (R, error)) ([]R, error) {
	results := make([]R, len(list))
	errs := make([]error, len(list))
	var wg sync.WaitGroup
	for i, v := range list {
		wg.Go(func() { results[i], errs[i] = ask(ctx, v) })
	}
	wg.Wait()
	for _, err := range errs {
		if err != nil && !errors.Is(err, errChanged) {
			return nil, err
		}
	}
	for _, err := range errs {
		if err != nil {
			return nil, err
		}
	}
	return results, nil
}
