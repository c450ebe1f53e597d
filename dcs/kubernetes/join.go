package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pgregent/pgregent/dcs"
)

// A member's key is stored in its Pod, but a transaction is a compare-and-swap on the root. Two rules make a condition
// that such a key is absent hold when the root is written:
//
//   - A Commit that creates the key writes the Pod, and then the root, before it returns.
//   - A Commit with the condition reads the root, and then the Pods, and writes the root at the version that it read.
//
// If the second does not see the key, it has read the root before the first wrote the Pod. Its write then either fails,
// or precedes the first one's write of the root, and so the return of the Commit that creates the key.

// viewFor returns a view in which the conditions of txn can be checked.
func (s *Store) viewFor(ctx context.Context, txn dcs.Txn) (*clusterView, error) {
	needsAbsent := slices.ContainsFunc(txn.If, func(c dcs.Cond) bool { return isMemberKey(c.Key) && c.Version == dcs.Absent })
	c, err := s.refreshView(ctx)
	// One look lists the root and the Pods concurrently. The next one lists the Pods after that.
	for needsAbsent && err == nil {
		version := c.objects[rootSuffix].Metadata.Version
		c, err = s.refreshView(ctx)
		if err == nil && c.objects[rootSuffix].Metadata.Version == version {
			break
		}
	}
	return c, err
}

// beginJoin reports whether finishJoin has to follow op, which writes to a Pod. That is the case if op may create the
// key, and if an earlier Commit created it and failed before finishJoin succeeded.
func (s *Store) beginJoin(c *clusterView, op dcs.Op) bool {
	if op.Delete {
		return false
	}
	if item, present := c.items[op.Key]; !present || item.Session != op.Session {
		s.joiningMembers.Store(op.Key, true)
	}
	_, pending := s.joiningMembers.Load(op.Key)
	return pending
}

// finishJoin changes the root's version after the key of a member was created, and returns the resulting view.
func (s *Store) finishJoin(ctx context.Context, c *clusterView, key string) (*clusterView, error) {
	after, err := s.touchRoot(ctx, c)
	if err != nil {
		return nil, fmt.Errorf("%w: the member key was written, but the leader object was not: %w", dcs.ErrUnknown, err)
	}
	s.joiningMembers.Delete(key)
	return after, nil
}

// touchRoot changes the root's version. It does not create the root: without one there is no lease record, and so no
// last leader whose absence could matter.
func (s *Store) touchRoot(ctx context.Context, c *clusterView) (*clusterView, error) {
	for {
		if c.objects[rootSuffix].Metadata.Version != "" {
			after, err := s.commitRoot(ctx, c, nil, map[string]uint64{})
			if !errors.Is(err, errObjectModified) {
				return after, err
			}
		}
		var err error
		if c, err = s.refreshView(ctx); err != nil || c.objects[rootSuffix].Metadata.Version == "" {
			return c, err
		}
	}
}
