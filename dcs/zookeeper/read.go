package zookeeper

import (
	"bytes"
	"cmp"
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
const dirMarker = "pgregent: this node is a directory\n"

// znode is a ZooKeeper node with its data and metadata.
type znode struct {
	path string
	data []byte
	stat zk.Stat
}

// isKey reports whether a node is a key, as opposed to a directory or an absent (nil) node. The package comment
// explains how they are told apart.
func (n *znode) isKey() bool {
	return n != nil && (n.stat.Version > 0 || len(n.data) > 0) && string(n.data) != dirMarker
}

// version returns the key's version, or dcs.Absent.
func (n *znode) version() dcs.Version {
	if !n.isKey() {
		return dcs.Absent
	}
	return dcs.Version(n.stat.Mzxid)
}

// Read implements dcs.Store.
func (s *Store) Read(ctx context.Context) (dcs.Snapshot, error) {
	ctx, cancel := hedged.WithDefaultTimeout(ctx, s.config.Timeout)
	defer cancel()
	var last error
	for {
		l, err := s.awaitSharedClient(ctx)
		if err != nil {
			return dcs.Snapshot{}, withLastError(err, last)
		}
		if err = s.awaitServerCaughtUp(ctx, l); err == nil {
			var nodes []*znode
			if nodes, err = s.readConsistentTree(ctx, l); err == nil {
				return s.snapshot(nodes), nil
			}
		}
		if !isRetryable(err) || errors.Is(err, errTreeChanged) {
			return dcs.Snapshot{}, fmt.Errorf("%s: %w", l.serverHost(), err)
		}
		if !isCanceled(ctx) {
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

func (s *Store) snapshot(nodes []*znode) dcs.Snapshot {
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

// errTreeChanged reports that the tree changed while it was being read.
var errTreeChanged = errors.New("the keys changed during the read")

// readConsistentTree returns a consistent snapshot of the prefix and all nodes under it. A node's mzxid is its last
// change, its czxid its creation, and its pzxid the last creation or deletion of a child.
//
// Usually the snapshot is at the zxid that the server was known to have before the first read: a node whose three zxids
// are not newer has not changed since. Otherwise all nodes are read again. If both passes agree, the snapshot was valid
// between them.
func (s *Store) readConsistentTree(ctx context.Context, l *zkClient) ([]*znode, error) {
	for {
		z := l.latestZxid()
		nodes, err := s.walkTree(ctx, l)
		if err == nil && !noNodeChangedAfter(nodes, z) {
			err = s.verifyUnchanged(ctx, l, nodes)
		}
		if !errors.Is(err, errTreeChanged) {
			return nodes, err
		}
		if err := ctx.Err(); err != nil {
			return nil, fmt.Errorf("%w: %w: %w", errTimeout, errTreeChanged, context.Cause(ctx))
		}
	}
}

// noNodeChangedAfter reports whether no node has changed after z.
func noNodeChangedAfter(nodes []*znode, z int64) bool {
	return !slices.ContainsFunc(nodes, func(n *znode) bool { return max(n.stat.Czxid, n.stat.Mzxid, n.stat.Pzxid) > z })
}

// walkTree reads the tree level by level. The nodes of the previous Read are prefetched concurrently, so the levels
// cost no extra round trips unless nodes were created or deleted.
func (s *Store) walkTree(ctx context.Context, l *zkClient) (all []*znode, err error) {
	known, err := s.prefetchKnownNodes(ctx, l)
	if err != nil {
		return nil, err
	}
	for level := []string{s.prefix}; len(level) > 0; {
		nodes, err := mapConcurrently(ctx, level, func(ctx context.Context, path string) (*znode, error) {
			if a, ok := known[path]; ok {
				return a.node, nil
			}
			return getNode(ctx, l, path)
		})
		if err != nil {
			return nil, err
		}
		var parents []*znode
		for _, n := range nodes {
			switch {
			case n == nil && len(all) == 0:
				return nil, nil // the prefix does not exist
			case n == nil:
				return nil, errTreeChanged
			case n.stat.NumChildren > 0:
				parents = append(parents, n)
			}
		}
		all = append(all, nodes...)
		names, err := mapConcurrently(ctx, parents, func(ctx context.Context, n *znode) ([]string, error) {
			c := known[n.path].children
			if c == nil {
				var err error
				if c, err = listChildren(ctx, l, n.path); err != nil {
					return nil, err
				}
			}
			if c.pzxid != n.stat.Pzxid { // the children were listed at a different time
				return nil, errTreeChanged
			}
			return c.paths, nil
		})
		if err != nil {
			return nil, err
		}
		level = slices.Concat(names...)
	}
	s.rememberNodesForPrefetch(all)
	return all, nil
}

// verifyUnchanged returns errTreeChanged if any node has changed since it was read.
func (s *Store) verifyUnchanged(ctx context.Context, l *zkClient, nodes []*znode) error {
	_, err := mapConcurrently(ctx, nodes, func(ctx context.Context, n *znode) (struct{}, error) {
		stat, err := statNode(ctx, l, n.path)
		if err == nil && (stat == nil || stat.Czxid != n.stat.Czxid || stat.Mzxid != n.stat.Mzxid ||
			stat.Pzxid != n.stat.Pzxid) {
			err = errTreeChanged
		}
		return struct{}{}, err
	})
	return err
}

// getNode reads one node. It returns nil if the node does not exist.
func getNode(ctx context.Context, l *zkClient, path string) (*znode, error) {
	n, err := requestWithAttemptTimeout(ctx, l, func(c *zk.Conn) (*znode, error) {
		data, stat, err := c.Get(path)
		if err != nil {
			return nil, err
		}
		return &znode{path: path, data: bytes.Clone(data), stat: *stat}, nil
	})
	if errors.Is(err, zk.ErrNoNode) {
		return nil, nil
	}
	return n, err
}

// childList holds the paths of a node's children at a given pzxid.
type childList struct {
	paths []string
	pzxid int64
}

func listChildren(ctx context.Context, l *zkClient, path string) (*childList, error) {
	c, err := requestWithAttemptTimeout(ctx, l, func(c *zk.Conn) (*childList, error) {
		names, stat, err := c.Children(path)
		if err != nil {
			return nil, err
		}
		for i := range names {
			names[i] = path + "/" + names[i]
		}
		return &childList{names, stat.Pzxid}, nil
	})
	if errors.Is(err, zk.ErrNoNode) {
		err = errTreeChanged
	}
	return c, err
}

// prefetchedNode is the result of prefetching one path.
type prefetchedNode struct {
	node     *znode
	children *childList // nil if not requested or the node is gone
}

// prefetchKnownNodes reads all nodes of the previous Read concurrently.
func (s *Store) prefetchKnownNodes(ctx context.Context, l *zkClient) (map[string]prefetchedNode, error) {
	type query struct {
		path     string
		children bool
	}
	var queries []query
	s.mu.Lock()
	for path, parent := range s.lastReadNodes {
		queries = append(queries, query{path, false})
		if parent {
			queries = append(queries, query{path, true})
		}
	}
	s.mu.Unlock()
	results, err := mapConcurrently(ctx, queries, func(ctx context.Context, q query) (a prefetchedNode, err error) {
		if !q.children {
			a.node, err = getNode(ctx, l, q.path)
		} else if a.children, err = listChildren(ctx, l, q.path); errors.Is(err, errTreeChanged) {
			err = nil
		}
		return a, err
	})
	known := map[string]prefetchedNode{}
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

func (s *Store) rememberNodesForPrefetch(all []*znode) {
	seen := map[string]bool{}
	for _, n := range all {
		seen[n.path] = n.stat.NumChildren > 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastReadNodes = seen
}

// mapConcurrently calls ask concurrently for all elements. It returns the first error, preferring others to
// errTreeChanged.
func mapConcurrently[T, R any](ctx context.Context, list []T, ask func(context.Context, T) (R, error)) ([]R, error) {
	results := make([]R, len(list))
	errs := make([]error, len(list))
	var wg sync.WaitGroup
	for i, v := range list {
		wg.Go(func() { results[i], errs[i] = ask(ctx, v) })
	}
	wg.Wait()
	for _, err := range errs {
		if err != nil && !errors.Is(err, errTreeChanged) {
			return nil, err
		}
	}
	if err := cmp.Or(errs...); err != nil {
		return nil, err
	}
	return results, nil
}
