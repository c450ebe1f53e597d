package kubernetes

import "context"

// newestSeenTxn is the newest transaction that this process has seen, with the resourceVersion of the object that holds
// the transaction log. It is used to detect that this object was replaced by an older copy.
type newestSeenTxn struct {
	lastTxn             uint64
	leaderObjectVersion int64
}

// recordNewestSeenTxn records the view's last transaction if it is the newest seen so far. s.mu must be held.
func (s *Store) recordNewestSeenTxn(c *clusterView) {
	if c.txnLog.Last > s.highWater.lastTxn {
		s.highWater = newestSeenTxn{c.txnLog.Last, c.objects[leaderObjectSuffix].resourceVersion()}
	}
}

// newestListVersion returns the resourceVersion of the newest cached list.
func (s *Store) newestListVersion() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cachedView == nil {
		return 0
	}
	return parseResourceVersion(s.cachedView.objectsVersion)
}

// dropCacheAfterEtcdRestore discards the cache after resourceVersions went backward, which means that the API server's
// etcd was restored from a backup. Earlier versions are no longer comparable.
func (s *Store) dropCacheAfterEtcdRestore(ctx context.Context) {
	s.mu.Lock()
	s.highWater, s.cachedView = newestSeenTxn{}, nil
	s.mu.Unlock()
	s.config.Logger.WarnContext(ctx, "kubernetes: resource versions went backward; the API server was restored from a backup")
}

// isLeaderObjectRolledBack reports whether the object that holds the leader key was replaced by an older copy, from a
// manifest or a backup. Its resourceVersion is then newer than any seen before, but its transaction log is older.
func (s *Store) isLeaderObjectRolledBack(c *clusterView) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return c.txnLog.Last != 0 && c.txnLog.Last < s.highWater.lastTxn && c.objects[leaderObjectSuffix].resourceVersion() > s.highWater.leaderObjectVersion
}

// clearRolledBackLeaderObject clears the object that holds the leader key after it was replaced by an older copy. The leader
// lease in that copy is stale: the member that it names would release it, and another member would acquire it while the
// current leader still accepts writes. If there is no lease at all, candidates instead wait for the longest possible
// lease duration.
func (s *Store) clearRolledBackLeaderObject(ctx context.Context, c *clusterView) error {
	s.mu.Lock()
	next := txnLog{Last: s.highWater.lastTxn + 1} // never reuse a version
	s.mu.Unlock()
	was, change := c.objects[leaderObjectSuffix], make(map[string]*string)
	for name := range was.Metadata.Annotations {
		change[name] = nil
	}
	change[txnLogAnnotation] = new(next.encode())
	var subsets any
	if s.config.UseEndpoints {
		subsets = []any{}
	}
	_, err := s.writeObject(ctx, leaderObjectSuffix, was, change, subsets)
	if err == nil {
		s.config.Logger.WarnContext(ctx, "kubernetes: the leader object was replaced by an older copy; "+
			"cleared it so that the members elect a leader",
			"object", s.objectKind+"/"+s.objectName(leaderObjectSuffix))
		err = errObjectModified
	}
	return err
}
