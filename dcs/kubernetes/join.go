package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pgregent/pgregent/dcs"
)

// A member's key is stored in its Pod, but a transaction is a compare-and-swap on the object that holds the leader key,
// the leader object. Two rules ensure that a condition that a member's key is absent still holds when the leader
// object is written:
//
//   - A Commit that creates the key writes the Pod, and then the leader object, before it returns.
//   - A Commit with the condition reads the leader object, and then the Pods, and writes the leader object at the
//     version that it read.
//
// If the second does not see the key, it has read the leader object before the first wrote the Pod. Its write then
// either fails, or precedes the first one's write of the leader object, and so the return of the Commit that creates
// the key.

// viewForTxn returns a view in which the conditions of txn can be checked.
func (s *Store) viewForTxn(ctx context.Context, txn dcs.Txn) (*clusterView, error) {
	needsAbsent := slices.ContainsFunc(txn.If, func(c dcs.Cond) bool { return isMemberKey(c.Key) && c.Version == dcs.Absent })
	c, err := s.refreshView(ctx)
	// The condition that a member's key is absent needs a list of Pods that is newer than the object with the leader
	// key. refreshView lists both concurrently, so repeat it until that object has the same version twice in a row.
	for needsAbsent && err == nil {
		version := c.objects[leaderObjectSuffix].Metadata.Version
		c, err = s.refreshView(ctx)
		if err == nil && c.objects[leaderObjectSuffix].Metadata.Version == version {
			break
		}
	}
	return c, err
}

// beginMemberKeyCreation reports whether the write op to a Pod must be followed by finishMemberKeyCreation. That is the
// case if op may create the member's key, or if an earlier Commit created the key and failed before its
// finishMemberKeyCreation succeeded.
func (s *Store) beginMemberKeyCreation(c *clusterView, op dcs.Op) bool {
	if op.Delete {
		return false
	}
	if item, present := c.items[op.Key]; !present || item.Session != op.Session {
		s.joiningMembers.Store(op.Key, true)
	}
	_, pending := s.joiningMembers.Load(op.Key)
	return pending
}

// finishMemberKeyCreation runs after a member's key was created in its Pod. It changes the resourceVersion of the
// object that holds the leader key, so that a concurrent transaction that saw the member as absent fails. It returns
// the resulting view.
func (s *Store) finishMemberKeyCreation(ctx context.Context, c *clusterView, key string) (*clusterView, error) {
	after, err := s.touchLeaderObject(ctx, c)
	if err != nil {
		return nil, fmt.Errorf("%w: the member key was written, but the leader object was not: %w", dcs.ErrUnknown, err)
	}
	s.joiningMembers.Delete(key)
	return after, nil
}

// touchLeaderObject changes the resourceVersion of the object that holds the leader key, if that object exists. If it
// does not, there is no leader lease either, and so no previous leader whose absence a transaction could rely on.
func (s *Store) touchLeaderObject(ctx context.Context, c *clusterView) (*clusterView, error) {
	for {
		if c.objects[leaderObjectSuffix].Metadata.Version != "" {
			after, err := s.commitInLeaderObject(ctx, c, nil, map[string]uint64{})
			if !errors.Is(err, errObjectModified) {
				return after, err
			}
		}
		var err error
		if c, err = s.refreshView(ctx); err != nil || c.objects[leaderObjectSuffix].Metadata.Version == "" {
			return c, err
		}
	}
}
