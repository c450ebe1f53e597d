// Package memory implements dcs.Store in memory, for tests, simulations and examples. Any number of Stores share one
// Server. It honors the full contract: linearizable reads, transactions,
// versions that are never reused, and sessions that expire on the Server's clock.
//
// Create a server with [NewServer], and call [Server.Open] once for each member. A [ManualClock] expires sessions
// without waiting.
//
// It is synchronous and deterministic. Calls do not block, and nothing is random.
// With a ManualClock it starts no goroutines. With another clock, one goroutine runs while there are both watches and
// sessions, to notify the watches when a session expires.
//
// It has no persistence, is not accessible from other processes, and does not model a cluster of servers.
package memory

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

// Server holds the keys and sessions. It is safe for concurrent use.
type Server struct {
	clock dcs.Clock

	mu              sync.Mutex
	limits          dcs.Limits
	entries         []entry // in ascending order of key
	revision        dcs.Version
	sessions        map[string]*session
	sessionCounter  uint64 // sessions ever opened, for their IDs
	watches         []*watch
	stopExpiryTimer func() // cancels the timer for the next session expiry
}

// entry is one key. value is never changed in place: a put replaces it.
type entry struct {
	key     string // with prefix
	value   []byte
	version dcs.Version
	session string
}

type session struct {
	id        string
	ttl       time.Duration
	expiresAt time.Duration // expiry time on the server's clock
}

// NewServer returns an empty server whose sessions expire on clock.
func NewServer(clock dcs.Clock) *Server {
	return &Server{
		clock:           clock,
		sessions:        make(map[string]*session),
		stopExpiryTimer: func() {},
		limits:          dcs.Limits{MinTTL: time.Millisecond, MaxValue: 1 << 20, MaxOps: 128},
	}
}

// SetLimits sets the limits that the server enforces and its Stores report. The defaults are MinTTL 1 ms, MaxValue 1
// MiB, MaxOps 128 and MaxExpiryDelay 0. A session that is not renewed expires as late as allowed, after its TTL plus
// MaxExpiryDelay.
func (s *Server) SetLimits(l dcs.Limits) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.limits = l
}

// Open returns a new Store for the keys under prefix. A trailing "/" is ignored, and "" selects all keys.
func (s *Server) Open(prefix string) *Store {
	if prefix != "" {
		prefix = strings.TrimRight(prefix, "/") + "/"
	}
	return &Store{server: s, prefix: prefix}
}

// ExpireSession expires a session early, like a server that lost it, and reports whether the session existed.
func (s *Server) ExpireSession(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expireSessions()
	if s.sessions[id] == nil {
		return false
	}
	s.deleteSession(id)
	s.armExpiryTimer()
	return true
}

// Restart simulates the restart of a server with persistent data: all watches are notified, and every session gets its
// full TTL again.
func (s *Server) Restart() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expireSessions()
	for _, ses := range s.sessions {
		ses.expiresAt = s.expiryFromNow(ses.ttl)
	}
	for _, w := range s.watches {
		w.notify()
	}
}

// find returns the index or insertion point of key.
func (s *Server) find(key string) (int, bool) { return findEntry(s.entries, key) }

func findEntry(entries []entry, key string) (int, bool) {
	return slices.BinarySearchFunc(entries, key, func(e entry, key string) int { return strings.Compare(e.key, key) })
}

// version returns the version of key, or dcs.Absent.
func (s *Server) version(key string) dcs.Version {
	if i, ok := s.find(key); ok {
		return s.entries[i].version
	}
	return dcs.Absent
}

func (s *Server) put(key string, value []byte, session string) dcs.Version {
	s.revision++
	e := entry{key: key, value: bytes.Clone(value), version: s.revision, session: session}
	if i, ok := s.find(key); ok {
		s.entries[i] = e
	} else {
		s.entries = slices.Insert(s.entries, i, e)
	}
	s.notifyWatches(key)
	return e.version
}

func (s *Server) remove(key string) {
	if i, ok := s.find(key); ok {
		s.entries = slices.Delete(s.entries, i, i+1)
		s.notifyWatches(key)
	}
}

// snapshotOf copies the entries under prefix. The values share one allocation; their capacity is capped so that they
// cannot overlap.
func snapshotOf(entries []entry, prefix string) dcs.Snapshot {
	from, _ := findEntry(entries, prefix)
	to, size := from, 0
	for ; to < len(entries) && strings.HasPrefix(entries[to].key, prefix); to++ {
		size += len(entries[to].value)
	}
	if from == to {
		return dcs.Snapshot{}
	}
	items, values := make([]dcs.Item, to-from), make([]byte, 0, size)
	for i, e := range entries[from:to] {
		start := len(values)
		values = append(values, e.value...)
		items[i] = dcs.Item{
			Key:     e.key[len(prefix):],
			Value:   values[start:len(values):len(values)],
			Version: e.version,
			Session: e.session,
		}
	}
	return dcs.Snapshot{Items: items}
}

// commit applies a transaction to the keys under prefix.
func (s *Server) commit(prefix string, txn dcs.Txn) (dcs.Result, error) {
	for _, c := range txn.If {
		if err := c.Check(s.version(prefix + c.Key)); err != nil {
			return dcs.Result{}, err
		}
	}
	for _, o := range txn.Then {
		if o.Session != "" && s.sessions[o.Session] == nil {
			return dcs.Result{}, fmt.Errorf("%w: session %q, required by the key %q", dcs.ErrSessionLost, o.Session, o.Key)
		}
	}
	r := dcs.Result{Versions: make(map[string]dcs.Version)}
	for _, o := range txn.Then {
		if o.Delete {
			s.remove(prefix + o.Key)
		} else {
			r.Versions[o.Key] = s.put(prefix+o.Key, o.Value, o.Session)
		}
	}
	return r, nil
}

func (s *Server) openSession(ttl time.Duration) *session {
	s.sessionCounter++
	ttl = max(ttl, s.limits.MinTTL)
	ses := &session{id: fmt.Sprintf("session-%d", s.sessionCounter), ttl: ttl, expiresAt: s.expiryFromNow(ttl)}
	s.sessions[ses.id] = ses
	s.armExpiryTimer()
	return ses
}

func (s *Server) renewSession(id string) error {
	ses := s.sessions[id]
	if ses == nil {
		return fmt.Errorf("%w: %q", dcs.ErrSessionLost, id)
	}
	ses.expiresAt = s.expiryFromNow(ses.ttl)
	return nil
}

// deleteSession deletes a session and its keys.
func (s *Server) deleteSession(id string) {
	delete(s.sessions, id)
	s.entries = slices.DeleteFunc(s.entries, func(e entry) bool {
		if e.session != id {
			return false
		}
		s.notifyWatches(e.key)
		return true
	})
}

// expireSessions deletes expired sessions. Every call runs it first.
func (s *Server) expireSessions() {
	if len(s.sessions) == 0 {
		return
	}
	now := s.clock.Now()
	for id, ses := range s.sessions {
		if ses.expiresAt <= now {
			s.deleteSession(id)
		}
	}
}

// expiryFromNow returns the expiry time of a session that is renewed now.
func (s *Server) expiryFromNow(ttl time.Duration) time.Duration {
	now := s.clock.Now()
	if end := now + ttl + s.limits.MaxExpiryDelay; end > now {
		return end
	}
	return math.MaxInt64 // the sum overflowed
}
