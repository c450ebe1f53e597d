package kubernetes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/internal/hedged"
)

// Commit implements dcs.Store. A transaction takes effect with one write of the leader object, the Endpoints or
// ConfigMap that holds the leader key. That write is conditional on the resourceVersion at which the conditions were
// checked.
func (s *Store) Commit(ctx context.Context, txn dcs.Txn) (dcs.Result, error) {
	if err := s.Limits().Check(txn); err != nil {
		return dcs.Result{}, err
	}
	txn, err := s.withFullKeys(txn)
	if err != nil {
		return dcs.Result{}, err
	}
	ctx, cancel := hedged.WithDefaultTimeout(ctx, s.config.Timeout)
	defer cancel()
	defer acquireWriteSlot(ctx, s.txnSlot)()
	for c := s.cachedViewFor(txn); ; c = nil {
		if c == nil {
			c, err = s.viewForTxn(ctx, txn)
		}
		if err == nil {
			err = c.checkTxn(txn)
		}
		if err != nil || len(txn.Then) == 0 {
			return s.commitResult(nil), err
		}
		versions, err := s.applyTxn(ctx, c, txn)
		if errors.Is(err, errObjectModified) && !errors.Is(err, dcs.ErrUnknown) {
			s.bypassCacheAfterConflict()
			continue // another writer was faster, possibly on other keys; check the conditions again
		}
		return s.commitResult(versions), err
	}
}

// maxQueueWait is the longest that a write waits for other writes of the same Store.
const maxQueueWait = time.Second

// acquireWriteSlot waits until this Store has no other write to the same object in flight, because they would conflict.
// A hung write must not cost the lease, so it waits at most a quarter of the remaining time.
func acquireWriteSlot(ctx context.Context, txnSlot chan struct{}) (leave func()) {
	wait := maxQueueWait
	if end, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(end)/4)
	}
	select {
	case txnSlot <- struct{}{}:
		return func() { <-txnSlot }
	case <-time.After(wait):
	case <-ctx.Done():
	}
	return func() {}
}

// contentionWindow is how long after a conflict every transaction starts with a fresh read. A writer that skips the
// read would keep winning against those that must read again, until they time out.
const contentionWindow = 2 * time.Second

// bypassCacheAfterConflict records that a write has lost a race, so that transactions bypass the cache for
// contentionWindow.
func (s *Store) bypassCacheAfterConflict() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastConflictAt = s.clock.Now()
}

// cachedViewFor returns the cached view if txn can be committed without a fresh read, and otherwise nil. The commit
// verifies only that the leader object is unchanged. The cache therefore cannot be used
// for conditions on anything that changes independently of that object: other objects, Pods, and other Stores'
// sessions.
func (s *Store) cachedViewFor(txn dcs.Txn) *clusterView {
	c := s.latestView()
	s.mu.Lock()
	ownSessions := maps.Clone(s.ownSessions)
	uncontended := s.lastConflictAt == 0 || s.clock.Now()-s.lastConflictAt > contentionWindow
	s.mu.Unlock()
	if !uncontended || c == nil || s.isLeaderObjectRolledBack(c) || len(txn.Then) == 0 || c.checkTxn(txn) != nil {
		return nil
	}
	isCertain := func(session string) bool {
		return session == "" || ownSessions[session] != nil && ownSessions[session].isAlive()
	}
	for _, cond := range txn.If {
		if p, ok := knownLocations[cond.Key]; ok && p.objectSuffix != leaderObjectSuffix || isMemberKey(cond.Key) || !isCertain(c.items[cond.Key].Session) {
			return nil
		}
	}
	for _, o := range txn.Then {
		if _, pod := c.podOfKey(o.Key); !isCertain(o.Session) || isMemberKey(o.Key) && !pod {
			return nil
		}
	}
	return c
}

// withFullKeys prefixes and validates the keys of txn.
func (s *Store) withFullKeys(txn dcs.Txn) (dcs.Txn, error) {
	var all dcs.Txn
	for _, c := range txn.If {
		c.Key = s.keyPrefix + c.Key
		if !utf8.ValidString(c.Key) {
			return all, fmt.Errorf("%w: the key %q is not UTF-8", dcs.ErrMalformed, c.Key)
		}
		all.If = append(all.If, c)
	}
	for _, o := range txn.Then {
		o.Key = s.keyPrefix + o.Key
		if !utf8.ValidString(o.Key) {
			return all, fmt.Errorf("%w: the key %q is not UTF-8", dcs.ErrMalformed, o.Key)
		}
		all.Then = append(all.Then, o)
	}
	return all, nil
}

// commitResult converts full keys back to the caller's keys.
func (s *Store) commitResult(versions map[string]uint64) dcs.Result {
	r := dcs.Result{Versions: make(map[string]dcs.Version, len(versions))}
	for key, version := range versions {
		r.Versions[key[len(s.keyPrefix):]] = dcs.Version(version)
	}
	return r
}

// checkTxn verifies that the conditions of txn hold and that its sessions are alive.
func (c *clusterView) checkTxn(txn dcs.Txn) error {
	for _, cond := range txn.If {
		if err := cond.Check(c.items[cond.Key].Version); err != nil {
			return err
		}
	}
	for _, o := range txn.Then {
		if o.Session != "" && !c.hasSession(o.Session) {
			return fmt.Errorf("%w: cannot bind %q to session %s", dcs.ErrSessionLost, o.Key, o.Session)
		}
	}
	return nil
}

// applyTxn applies a transaction whose conditions hold in c, writing the keys in Pods last.
func (s *Store) applyTxn(ctx context.Context, c *clusterView, txn dcs.Txn) (map[string]uint64, error) {
	versions, sent := make(map[string]uint64), s.clock.Now()
	var rest, pods []dcs.Op
	for _, o := range txn.Then {
		if _, ok := c.podOfKey(o.Key); ok {
			pods = append(pods, o)
		} else {
			rest = append(rest, o)
		}
	}
	after := c
	if len(rest) > 0 {
		var err error
		if after, err = s.commitInLeaderObject(ctx, c, rest, versions); err != nil {
			return nil, err
		}
	}
	for i, o := range pods {
		joins := s.beginMemberKeyCreation(after, o)
		pod, err := s.writeMemberKey(ctx, after, o, versions)
		if err != nil {
			if len(rest) > 0 || i > 0 { // partially applied
				err = fmt.Errorf("%w: %w", dcs.ErrUnknown, err)
			}
			return nil, err
		}
		s.recordHeartbeat(o.Session, sent)
		after = after.withPod(pod)
		if joins {
			if after, err = s.finishMemberKeyCreation(ctx, after, o.Key); err != nil {
				return nil, err
			}
		}
	}
	after.buildItemsFromObjects(s.patroniLeaderExpired)
	s.cacheView(after)
	return versions, nil
}

// commitInLeaderObject commits ops with one write of the leader object, provided
// that this object is still as in the view c. No key of ops may be stored in a Pod. commitInLeaderObject adds the new
// versions to versions and returns the resulting view.
func (s *Store) commitInLeaderObject(ctx context.Context, c *clusterView, ops []dcs.Op, versions map[string]uint64) (*clusterView, error) {
	sent := s.clock.Now()
	next, change := s.planLeaderObjectUpdate(c, ops, versions)
	c, err := s.ensureObjectsWritable(ctx, c, next)
	if err != nil {
		return nil, err
	}
	change[txnLogAnnotation] = new(next.encode())
	o, err := s.writeLeaderObject(ctx, c.objects[leaderObjectSuffix], change, s.endpointSubsets(c, next, ops))
	if err != nil {
		return nil, err
	}
	if _, sign := change[annotationRenewTime]; sign {
		s.recordHeartbeat(next.Keys[annotationLeader].Session, sent)
	}
	s.updateEndpointSlice(next)
	after := c.withObject(leaderObjectSuffix, o)
	after.txnLog = next
	if after, err = s.propagateCommittedChanges(ctx, after); err != nil {
		return nil, err
	}
	after.buildItemsFromObjects(s.patroniLeaderExpired)
	return after, nil
}

// propagateCommittedChanges copies the changes of a transaction that has just committed from the transaction log to the
// objects in which Patroni expects them. The transaction stays committed even if this fails.
func (s *Store) propagateCommittedChanges(ctx context.Context, c *clusterView) (*clusterView, error) {
	c, err := s.applyPendingWrites(ctx, c)
	if errors.Is(err, errObjectModified) { // another Store has written the changes or is doing so
		c, err = s.refreshView(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: the transaction committed, but not all objects were updated: %w", dcs.ErrUnknown, err)
	}
	return c, nil
}

// planLeaderObjectUpdate returns the transaction log after ops, and the changes to the other annotations of the object that
// holds the log.
func (s *Store) planLeaderObjectUpdate(c *clusterView, ops []dcs.Op, versions map[string]uint64) (txnLog, map[string]*string) {
	next := txnLog{Last: c.txnLog.nextTxnNumber(), Keys: make(map[string]txnLogEntry), Ahead: make(map[string]map[string]*string),
		HolderPod: c.txnLog.HolderPod}
	for key, e := range c.entries() {
		switch p, ok := knownLocations[key]; {
		case ok && e.Sum != p.checksum(c.annotations(p.objectSuffix)): // overwritten by another program
			if p.objectSuffix != leaderObjectSuffix {
				// If the other program restored the old value, the key would regain its old version. Removing the key's
				// entryAnnotation would cost a second write, so the log overrides it until the next put, with an entry
				// whose checksum does not match.
				next.Keys[key] = txnLogEntry{Version: e.Version}
			}
		case e.Session != "" && !c.hasSession(e.Session): // expired with its session
			ops = append([]dcs.Op{dcs.Delete(key)}, ops...)
		case p.objectSuffix == leaderObjectSuffix:
			next.Keys[key] = e
		}
	}
	change, ttl := make(map[string]*string), c.leaderTTLAnnotation(ops)
	for _, o := range ops {
		delete(next.Keys, o.Key)
		value := append([]byte{}, o.Value...) // not nil
		e := txnLogEntry{Version: next.Last, Session: o.Session, Value: &value}
		p, ok := knownLocations[o.Key]
		set := change
		if p.objectSuffix != leaderObjectSuffix {
			if next.Ahead[p.objectSuffix] == nil {
				next.Ahead[p.objectSuffix] = make(map[string]*string)
			}
			set = next.Ahead[p.objectSuffix]
		}
		if ok {
			planPatroniKeyOp(c, p, o, set, &e, ttl)
		}
		if o.Delete {
			continue
		}
		versions[o.Key] = next.Last
		if p.objectSuffix == leaderObjectSuffix {
			next.Keys[o.Key] = e
		} else {
			set[entryAnnotation(o.Key)] = new(txnLog{Last: e.Version, Keys: map[string]txnLogEntry{o.Key: e}}.encode())
		}
	}
	if _, ok := versions["lease"]; ok {
		s.updateLeaderRenewTime(c, next, change, ttl)
		next.HolderPod = s.ownPodIfLeader(next)
	}
	maps.DeleteFunc(next.Ahead, func(_ string, set map[string]*string) bool { return len(set) == 0 })
	if len(next.Ahead) > 0 {
		next.At = next.Last
	}
	return next, change
}

// planPatroniKeyOp translates an operation on a key in knownLocations into annotation changes, and completes the key's
// txnLogEntry.
func planPatroniKeyOp(c *clusterView, p keyLocation, o dcs.Op, set map[string]*string, e *txnLogEntry, ttl *string) {
	if o.Delete {
		was := c.annotations(p.objectSuffix)
		for _, f := range p.fields {
			if _, exists := was[f.name]; exists {
				set[f.name] = nil
			}
		}
		if _, exists := was[entryAnnotation(o.Key)]; exists {
			set[entryAnnotation(o.Key)] = nil
		}
		return
	}
	maps.Copy(set, p.encode(o.Value))
	if o.Key == annotationLeader {
		setLeaderAnnotations(c.objects[leaderObjectSuffix].Metadata.Annotations, o, ttl, set)
	}
	after := withAnnotationChanges(c.annotations(p.objectSuffix), set)
	e.Sum = p.checksum(after)
	if value, ok := p.decode(after); ok && bytes.Equal(value, o.Value) {
		e.Value = nil
	}
}

// nowInPatroniFormat returns the current time in Patroni's format.
func nowInPatroniFormat() *string {
	return new(time.Now().UTC().Format("2006-01-02T15:04:05.000000-07:00"))
}

// setLeaderAnnotations sets Patroni's leader annotations. As in Patroni, a different name, including one after a
// release, counts as a transition, and putting the same name again keeps acquireTime.
func setLeaderAnnotations(was map[string]string, o dcs.Op, ttl *string, set map[string]*string) {
	now := nowInPatroniFormat()
	set[annotationAcquireTime], set[annotationRenewTime], set[annotationTTL] = now, now, ttl
	n, err := strconv.Atoi(was[annotationTransitions])
	switch since, exists := was[annotationAcquireTime]; {
	case err != nil: // there has been no leader yet
	case was[annotationLeader] != string(o.Value):
		n++
	case exists:
		set[annotationAcquireTime] = &since
	}
	set[annotationTransitions] = new(strconv.Itoa(n))
}

// updateLeaderRenewTime updates renewTime with each lease renewal. It is the only heartbeat that Patroni members see.
func (s *Store) updateLeaderRenewTime(c *clusterView, next txnLog, change map[string]*string,
	ttl *string) {
	e, ok := next.Keys[annotationLeader]
	_, put := change[annotationLeader]
	if put || !ok || s.ownSession(e.Session) == nil || c.items[annotationLeader].Version != dcs.Version(e.Version) {
		return
	}
	change[annotationRenewTime] = nowInPatroniFormat()
	if *ttl != c.objects[leaderObjectSuffix].Metadata.Annotations[annotationTTL] {
		change[annotationTTL] = ttl
	}
	e.Sum = knownLocations[annotationLeader].checksum(withAnnotationChanges(c.objects[leaderObjectSuffix].Metadata.Annotations, change))
	next.Keys[annotationLeader] = e
}

// ownSession returns the open session of this Store with the given ID, or nil.
func (s *Store) ownSession(id string) *session {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ownSessions[id]
}

// writeMemberKey puts or deletes a member key in its Pod, provided that it has not changed since it was read. An abandoned
// request may arrive late and must not restore an old state.
func (s *Store) writeMemberKey(ctx context.Context, c *clusterView, o dcs.Op, versions map[string]uint64) (object, error) {
	name, _ := c.podOfKey(o.Key)
	was := c.pods[name].Metadata.Annotations
	path := "/metadata/annotations/"
	test := jsonPatchOp{Op: "test", Path: path + txnLogAnnotation}
	if text, ok := was[txnLogAnnotation]; ok {
		test.Value = text
	}
	all := []jsonPatchOp{test}
	if o.Delete {
		for _, annotation := range []string{annotationStatus, txnLogAnnotation} {
			if _, exists := was[annotation]; exists {
				all = append(all, jsonPatchOp{Op: "remove", Path: path + annotation})
			}
		}
	} else {
		text := strings.ToValidUTF8(string(o.Value), "?")
		e := txnLogEntry{Version: uint64(time.Now().UnixMicro()), Session: o.Session, Sum: foldChecksum(memberKeyChecksum(text))}
		if text != string(o.Value) {
			e.Value = &o.Value
		}
		if len(was) == 0 {
			all = []jsonPatchOp{{Op: "test", Path: path[:len(path)-1]}, {Op: "add", Path: path[:len(path)-1], Value: struct{}{}}}
		}
		all = append(all, jsonPatchOp{Op: "add", Path: path + annotationStatus, Value: text}, jsonPatchOp{Op: "add", Path: path + txnLogAnnotation,
			Value: txnLog{Last: e.Version, Keys: map[string]txnLogEntry{name: e}, Kind: s.objectKind}.encode()})
		versions[o.Key] = e.Version
	}
	all = append(all, s.podLabelPatch(c, name, o.Value)...)
	a, err := s.call(ctx, hedged.Conditional, request{method: http.MethodPatch, path: "pods/" + name, contentType: formatJSONPatch,
		body: all})
	if errors.Is(err, errInvalidRequest) || errors.Is(err, errObjectNotFound) {
		err = fmt.Errorf("%w: %w", errObjectModified, err)
	}
	return a.object, err
}
