package kubernetes

import "context"

// highWaterMark is the newest transaction that this process has seen, with the root's resourceVersion.
type highWaterMark struct {
	last    uint64
	version int64
}

// advanceHighWater advances the high-water mark. s.mu must be held.
func (s *Store) advanceHighWater(c *view) {
	if c.txnLog.Last > s.highWater.last {
		s.highWater = highWaterMark{c.txnLog.Last, c.objects[root].number()}
	}
}

// newest returns the resourceVersion of the newest cached list.
func (s *Store) newest() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.last == nil {
		return 0
	}
	return number(s.last.version)
}

// restored discards the cache after resourceVersions went backward, which means that the API server's etcd was restored
// from a backup. Earlier versions are no longer comparable.
func (s *Store) restored(ctx context.Context) {
	s.mu.Lock()
	s.highWater, s.last = highWaterMark{}, nil
	s.mu.Unlock()
	s.config.Logger.WarnContext(ctx, "kubernetes: resource versions went backward; the API server was restored from a backup")
}

// isRolledBack reports whether an older copy of the root was restored from a manifest or a backup: its resourceVersion
// is newer than the high-water mark, but its log is older.
func (s *Store) isRolledBack(c *view) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return c.txnLog.Last != 0 && c.txnLog.Last < s.highWater.last && c.objects[root].number() > s.highWater.version
}

// empty clears a root that was rolled back. Its lease record is stale: the holder it names would release it, and
// another member would acquire it while the current leader still accepts writes. With the record absent, candidates
// wait for the longest possible lease instead.
func (s *Store) empty(ctx context.Context, c *view) error {
	s.mu.Lock()
	next := txnLog{Last: s.highWater.last + 1} // never reuse a version
	s.mu.Unlock()
	was, change := c.objects[root], make(map[string]*string)
	for name := range was.Metadata.Annotations {
		change[name] = nil
	}
	change[txnLogAnnotation] = new(next.encode())
	var subsets any
	if s.config.UseEndpoints {
		subsets = []any{}
	}
	_, err := s.write(ctx, root, was, change, subsets)
	if err == nil {
		s.config.Logger.WarnContext(ctx, "kubernetes: the leader object was replaced by an older copy; "+
			"cleared it so that the members elect a leader",
			"object", s.kind+"/"+s.name(root))
		err = errStale
	}
	return err
}
