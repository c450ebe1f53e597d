package kubernetes

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/internal/hedged"
)

// session is an annotation of the sessions object. Its name is the ID, and its value is the TTL and a counter that each
// renewal increments. The session is alive while the annotation exists.
type session struct {
	store *Store
	id    string
	ttl   time.Duration
	ended atomic.Bool // confirmed by the server; a session is never revived

	mu                sync.Mutex
	valueCounter      uint64
	value             string        // last known value of the annotation
	lastRenewalSentAt time.Duration // when the last successful renewal or heartbeat was sent; see heartbeats
}

var _ dcs.Session = (*session)(nil)

// OpenSession implements dcs.Store. An unknown outcome leaves at most a session without keys, which expires.
func (s *Store) OpenSession(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
	n := &session{store: s, id: rand.Text()[:sessionIDLength],
		ttl: max(minTTL, (ttl + time.Millisecond - 1).Truncate(time.Millisecond))}
	value := n.nextValue()
	defer acquireWriteSlot(ctx, s.sessionSlot)()
	change := map[string]*string{n.id: &value}
	for {
		sent := s.clock.Now()
		// This request must not be repeated: a duplicate that arrives after Close would revive the session.
		a, err := s.call(ctx, hedged.AtMostOnce, request{method: http.MethodPatch, path: s.objectKind + "/" + s.objectName(sessionsSuffix),
			contentType: formatMergePatch, body: mergePatch(change, s.cachedSessionsManagedFields(), nil)})
		if errors.Is(err, errObjectNotFound) {
			a.object, err = s.writeObject(ctx, sessionsSuffix, object{}, change, nil)
		}
		if err == nil && len(s.missingLabels(a.object)) > 0 {
			err = s.restoreLabels(ctx, sessionsSuffix)
		}
		switch {
		case errors.Is(err, errObjectModified): // lost a race; retry
		case err != nil:
			return nil, err
		default:
			n.value, n.lastRenewalSentAt = value, sent
			s.cacheSessionsObject(a.object)
			s.mu.Lock()
			defer s.mu.Unlock()
			s.ownSessions[n.id] = n
			return n, nil
		}
	}
}

// sessionIDLength gives session IDs 60 random bits. They are short because every event contains them.
const sessionIDLength = 12

// nextValue returns a new value for the session's annotation.
func (n *session) nextValue() string {
	n.valueCounter++
	return fmt.Sprintf("%d %d", n.ttl.Milliseconds(), n.valueCounter)
}

// sessionTTL parses the TTL from a session's annotation.
func sessionTTL(value string) (ttl time.Duration, ok bool) {
	var ms, count int64
	n, _ := fmt.Sscanf(value, "%d %d", &ms, &count)
	return time.Duration(ms) * time.Millisecond, n == 2
}

// defaultPatroniTTL is the TTL of a leader without a ttl annotation.
const defaultPatroniTTL = 30 * time.Second

// jsonPatchOp is one operation of a JSON patch.
type jsonPatchOp struct {
	Op    string `json:"op"`
	Path  string `json:"path"`
	Value any    `json:"value"` // nil tests for absence
}

// patchSession patches a session's annotation. It returns errObjectNotFound if there is none.
func (s *Store) patchSession(ctx context.Context, m hedged.RetryPolicy, id string, all ...jsonPatchOp) (response, error) {
	for i := range all {
		all[i].Path = "/metadata/annotations/" + id
	}
	path := s.objectKind + "/" + s.objectName(sessionsSuffix)
	defer acquireWriteSlot(ctx, s.sessionSlot)()
	for {
		a, err := s.call(ctx, m, request{method: http.MethodPatch, path: path, contentType: formatJSONPatch, body: all})
		switch {
		case errors.Is(err, errObjectModified): // too many concurrent writers
			continue
		case err == nil:
			s.cacheSessionsObject(a.object)
			return a, nil
		case !errors.Is(err, errInvalidRequest):
			return a, err
		}
		now, again := s.call(ctx, hedged.ReadOnly, request{method: http.MethodGet, path: path})
		if again != nil {
			return now, again
		}
		if _, exists := now.Metadata.Annotations[id]; !exists {
			err = errObjectNotFound
		}
		return now, err
	}
}

// ID implements dcs.Session.
func (n *session) ID() string { return n.id }

// TTL implements dcs.Session.
func (n *session) TTL() time.Duration { return n.ttl }

// Renew implements dcs.Session. It replaces the annotation if it has a value that this session wrote, possibly in a
// request whose response was lost.
func (n *session) Renew(ctx context.Context) error {
	n.mu.Lock()
	was, value := n.value, n.nextValue()
	n.mu.Unlock()
	for !n.ended.Load() {
		sent := n.store.clock.Now()
		a, err := n.store.patchSession(ctx, hedged.Idempotent, n.id, jsonPatchOp{Op: "test", Value: was},
			jsonPatchOp{Op: "replace", Value: value})
		now := a.Metadata.Annotations[n.id]
		switch {
		case errors.Is(err, errObjectNotFound):
			n.markEnded()
		case err == nil, errors.Is(err, errInvalidRequest) && now == value: // a duplicate of a request that succeeded
			n.mu.Lock()
			defer n.mu.Unlock()
			n.value, n.lastRenewalSentAt = now, max(n.lastRenewalSentAt, sent)
			return nil
		case errors.Is(err, errInvalidRequest) && now != was:
			was = now
		default:
			return err
		}
	}
	return dcs.ErrSessionLost
}

// SinceRenewal implements dcs.Session.
func (n *session) SinceRenewal() (ago time.Duration, ok bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.store.clock.Now() - n.lastRenewalSentAt, true
}

// recordHeartbeat records that a successful write, sent at the given time, has renewed a session.
func (s *Store) recordHeartbeat(id string, sent time.Duration) {
	if n := s.ownSession(id); n != nil {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.lastRenewalSentAt = max(n.lastRenewalSentAt, sent)
	}
}

// isAlive reports whether the session cannot have expired yet.
func (n *session) isAlive() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return !n.ended.Load() && n.store.clock.Now()-n.lastRenewalSentAt < n.ttl
}

// Close implements dcs.Session.
func (n *session) Close(ctx context.Context) error {
	if n.ended.Load() {
		return nil
	}
	_, err := n.store.patchSession(ctx, hedged.Idempotent, n.id, jsonPatchOp{Op: "remove"})
	if err == nil || errors.Is(err, errObjectNotFound) {
		n.markEnded()
		return nil
	}
	return err
}

func (n *session) markEnded() {
	n.ended.Store(true)
	n.store.mu.Lock()
	defer n.store.mu.Unlock()
	delete(n.store.ownSessions, n.id)
}

// stalenessTracker tracks how long a value that its owner must keep changing has been unchanged.
type stalenessTracker struct {
	value       string
	firstSeenAt time.Duration // when this value was first seen

	// For a session, heartbeat is the last value of its owner's regular writes (see clusterView.heartbeats), and
	// heartbeatAt is when that value was first seen.
	heartbeat   string
	heartbeatAt time.Duration
}

// implicitHeartbeats returns, by session ID, a value that the session's owner rewrites regularly anyway: the leader's
// renewTime, or a member's key with its WAL position. A change of that value counts as a renewal of the session.
func (c *clusterView) implicitHeartbeats() map[string]string {
	all := make(map[string]string)
	// A Patroni member that takes over as the leader leaves the previous leader's entry in the transaction log. Verify
	// the entry's checksum, so that Patroni's renewals do not keep the previous leader's session alive.
	if e := c.txnLog.Keys[annotationLeader]; e.Session != "" && e.Sum == knownLocations[annotationLeader].checksum(c.annotations(leaderObjectSuffix)) {
		all[e.Session] = c.objects[leaderObjectSuffix].Metadata.Annotations[annotationRenewTime]
	}
	for name, pod := range c.pods {
		text := pod.Metadata.Annotations[txnLogAnnotation]
		if b, err := decodeTxnLog(text); err == nil && b.Keys[name].Session != "" {
			all[b.Keys[name].Session] += text
		}
	}
	return all
}

// unchangedFor returns how long this process has seen the same value, by its own clock.
func (s *Store) unchangedFor(what, value string) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	now, was := s.clock.Now(), s.observedValues[what]
	if was.value != value || was.firstSeenAt == 0 {
		was.value, was.firstSeenAt = value, max(now, 1)
		s.observedValues[what] = was
	}
	return now - was.firstSeenAt
}

// sinceHeartbeat returns the time since a session's last renewal or heartbeat. An empty heartbeat is ignored, because
// the view may lack the objects that hold it.
func (s *Store) sinceHeartbeat(id, value, heartbeat string) time.Duration {
	unchangedFor := s.unchangedFor(id, value)
	s.mu.Lock()
	defer s.mu.Unlock()
	now, was := s.clock.Now(), s.observedValues[id]
	if heartbeat != "" && heartbeat != was.heartbeat {
		was.heartbeat, was.heartbeatAt = heartbeat, now
		s.observedValues[id] = was
	}
	return min(unchangedFor, now-was.heartbeatAt)
}

// expiredSessions returns the expired sessions with their values, and the time until the next may expire.
func (s *Store) expiredSessions(c *clusterView) (expired map[string]string, next time.Duration) {
	expired, next = make(map[string]string), time.Hour
	all, heartbeats := c.objects[sessionsSuffix].Metadata.Annotations, c.implicitHeartbeats()
	for id, value := range all {
		ttl, ok := sessionTTL(value)
		if !ok {
			continue
		}
		left := ttl - s.sinceHeartbeat(id, value, heartbeats[id])
		if left <= 0 {
			expired[id] = value
		} else {
			next = min(next, left)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for id := range s.observedValues {
		if _, exists := all[id]; !exists && id != annotationLeader {
			delete(s.observedValues, id)
		}
	}
	return expired, next
}

// expireSessions removes the annotations of expired sessions, provided that they are still unchanged.
func (s *Store) expireSessions(ctx context.Context, c *clusterView) (*clusterView, error) {
	expired, _ := s.expiredSessions(c)
	for id, value := range expired {
		a, err := s.patchSession(ctx, hedged.Conditional, id, jsonPatchOp{Op: "test", Value: value}, jsonPatchOp{Op: "remove"})
		if errors.Is(err, errObjectNotFound) || errors.Is(err, errInvalidRequest) || errors.Is(err, dcs.ErrUnknown) {
			return nil, fmt.Errorf("%w: %w", errObjectModified, err)
		}
		if err != nil {
			return nil, err
		}
		if keys := c.keysOfSession(id); len(keys) > 0 { // a session without keys was merely replaced by its owner
			s.config.Logger.InfoContext(ctx, "kubernetes: deleted the keys of an expired session",
				"keys", keys, "session", id)
		}
		c = c.withObject(sessionsSuffix, a.object)
	}
	return c, nil
}

// patroniLeaderExpired reports whether a Patroni leader has not renewed within its ttl, by Patroni's own rule.
func (s *Store) patroniLeaderExpired(annotations map[string]string) bool {
	var value string
	for _, name := range []string{annotationLeader, annotationAcquireTime, annotationRenewTime, annotationTTL, annotationTransitions} {
		value += annotations[name] + "\n"
	}
	ttl := defaultPatroniTTL
	if n, err := strconv.Atoi(annotations[annotationTTL]); err == nil && n > 0 {
		ttl = time.Duration(n) * time.Second
	}
	return s.unchangedFor(annotationLeader, value) > ttl
}
