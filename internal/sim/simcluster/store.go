package simcluster

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/problem"
)

// store models the DCS: a linearizable map of versioned keys, with sessions. Every request is applied atomically.
// Delays and losses are part of the network model.
type store struct {
	w        *World
	items    []dcs.Item // sorted by key; copied on write, so a snapshot is a slice header
	revision dcs.Version
	sessions map[string]*session
	opened   int
}

type session struct {
	id      string
	ttl     time.Duration
	expires time.Duration
	host    *Node
	patroni bool
}

func newStore(w *World) *store { return &store{w: w, sessions: map[string]*session{}} }

func (s *store) snapshot() dcs.Snapshot { return dcs.Snapshot{Items: s.items} }

// storeState is the contents of the DCS at one revision.
type storeState struct {
	dcs.Snapshot
	revision dcs.Version
}

func (s *store) now() storeState { return storeState{s.snapshot(), s.revision} }

func (s *store) item(key string) dcs.Item {
	i, ok := s.find(key)
	if !ok {
		return dcs.Item{}
	}
	return s.items[i]
}

func (s *store) find(key string) (int, bool) {
	return slices.BinarySearchFunc(s.items, key, func(it dcs.Item, k string) int { return strings.Compare(it.Key, k) })
}

// commit applies a transaction with the semantics of dcs.Store.Commit.
func (s *store) commit(by *Node, txn dcs.Txn) (dcs.Result, error) {
	if err := txn.Validate(); err != nil { // no retry can succeed
		s.w.violate("L1", "invalid DCS transaction: %v", err)
		return dcs.Result{}, err
	}
	for _, op := range txn.Then {
		if op.Session != "" && s.sessions[op.Session] == nil {
			return dcs.Result{}, dcs.ErrSessionLost
		}
	}
	for _, c := range txn.If {
		if s.item(c.Key).Version != c.Version {
			return dcs.Result{}, dcs.ErrConflict
		}
	}
	before := s.items
	s.items = slices.Clone(s.items)
	s.revision++
	res := dcs.Result{Versions: make(map[string]dcs.Version, len(txn.Then))}
	for _, op := range txn.Then {
		s.apply(op)
		if !op.Delete {
			res.Versions[op.Key] = s.revision
		}
	}
	s.w.storeChanged(by, before)
	return res, nil
}

func (s *store) apply(op dcs.Op) {
	i, ok := s.find(op.Key)
	if op.Delete {
		if ok {
			s.items = slices.Delete(s.items, i, i+1)
		}
		return
	}
	it := dcs.Item{Key: op.Key, Value: op.Value, Version: s.revision, Session: op.Session}
	if ok {
		s.items[i] = it
		return
	}
	s.items = slices.Insert(s.items, i, it)
}

func (s *store) open(n *Node, ttl time.Duration, patroni bool) *session {
	s.opened++
	se := &session{id: "s" + strconv.Itoa(s.opened), ttl: ttl, host: n, patroni: patroni}
	s.sessions[se.id] = se
	s.renewSession(se)
	s.watchExpiry(se)
	return se
}

func (s *store) renewSession(se *session) { se.expires = s.w.now + se.ttl + s.w.opt.MaxExpiryDelay }

// watchExpiry schedules the session's expiry, and reschedules it if the session is renewed.
func (s *store) watchExpiry(se *session) {
	s.w.at(se.expires, func() {
		if s.sessions[se.id] != se {
			return
		}
		if s.w.now < se.expires {
			s.watchExpiry(se)
			return
		}
		s.end(se.id)
	})
}

// renew implements Session.Renew.
func (s *store) renew(id string) error {
	se := s.sessions[id]
	if se == nil {
		return dcs.ErrSessionLost
	}
	s.renewSession(se)
	return nil
}

// end expires a session and deletes its keys.
func (s *store) end(id string) {
	if s.sessions[id] == nil {
		return
	}
	delete(s.sessions, id)
	before := s.items
	kept := make([]dcs.Item, 0, len(s.items))
	for _, it := range s.items {
		if it.Session != id {
			kept = append(kept, it)
		}
	}
	if len(kept) == len(before) {
		return
	}
	s.items = kept
	s.revision++
	s.w.storeChanged(nil, before)
}

// storeClient is an agent's DCS client.
type storeClient struct {
	a           *agent
	session     string        // the most recent session
	lastRenewal time.Duration // when the last session request was sent, on the node's clock
	lastRead    time.Duration // simulated time of the last successful read
	failed      bool          // the last read failed
	reads       int
	seen        seenRecord // for the invariant checks
	cached      storeState // the newest state seen in watch events and responses
	lastContact time.Duration
}

// updateCache records the state from a watch event or a response, which may be outdated.
func (s *storeClient) updateCache(now storeState) {
	s.lastContact = s.a.w.now
	if now.revision > s.cached.revision {
		s.cached = now
	}
}

// Cached implements dcs.Store.
func (s *storeClient) Cached() (dcs.Snapshot, time.Duration, bool) {
	if !s.a.w.opt.WatchCache || s.cached.revision == 0 {
		return dcs.Snapshot{}, 0, false
	}
	s.seen.observe(s.cached.Snapshot, s.a.n.w.record, s.a.n.clock())
	return s.cached.Snapshot, s.a.w.now - s.lastContact, true
}

// reply is the response to a DCS request.
type reply struct {
	snap    dcs.Snapshot
	result  dcs.Result
	session *session
	err     error
	at      storeState // the state after the request was applied
}

// call sends one request. perform runs when it arrives, which may be late or after the sender has died.
func (s *storeClient) call(ctx context.Context, perform func() reply) reply {
	n, w := s.a.n, s.a.w
	var got reply
	err := s.a.host.await(ctx, func(respond func()) {
		latency := w.networkDelay() + n.slowStore/2
		late := w.chance(w.opt.Net.Late)
		if late {
			latency += w.span(0, 0, w.opt.Net.LateBy)
		}
		if !n.storeLink() || w.chance(w.opt.Net.LoseRequest) {
			return
		}
		w.after(latency, func() {
			if !late && !n.storeLink() { // a late request was in flight before the link was cut
				return
			}
			r := perform()
			if s.a.patroni != nil && ctx.Err() != nil { // the client has disconnected
				return
			}
			back := w.networkDelay() + n.slowStore/2
			switch {
			case n.loseReply > 0 && r.result.Versions != nil:
				n.loseReply--
				w.logf(n, "DCS response lost")
			case n.storeLink() && !w.chance(w.opt.Net.LoseReply):
				s.a.post(back, func() {
					got = r
					respond()
				})
			}
		})
	})
	if err != nil {
		return reply{err: fmt.Errorf("%w: %w", dcs.ErrUnknown, err)}
	}
	return got
}

// Read implements ha.Store.
func (s *storeClient) Read(ctx context.Context) (dcs.Snapshot, error) {
	s.a.checkYields("Store.Read")
	r := s.call(ctx, func() reply { return reply{at: s.a.w.store.now(), snap: s.a.w.store.snapshot()} })
	if s.failed = r.err != nil; !s.failed {
		s.updateCache(r.at)
		s.reads++
		s.lastRead = s.a.w.now
		s.seen.observe(r.snap, s.a.n.w.record, s.a.n.clock())
	}
	return r.snap, r.err
}

// Commit implements ha.Store.
func (s *storeClient) Commit(ctx context.Context, txn dcs.Txn) (dcs.Result, error) {
	s.a.checkYields("Store.Commit")
	on := s.a.w.sending(s.a, txn)
	r := s.call(ctx, func() (r reply) {
		s.a.w.oracle.performing = on
		s.a.w.history.writeApplied(s.a)
		r.result, r.err = s.a.w.store.commit(s.a.n, txn)
		s.a.w.oracle.performing = nil
		r.at = s.a.w.store.now()
		return r
	})
	if r.err == nil {
		s.updateCache(r.at)
	}
	if on != nil && r.err == nil {
		s.a.w.confirmed(on)
		s.seen.wrote(r.result.Versions[lease.KeyLease], on.record, s.a.n.clock())
	}
	return r.result, r.err
}

// OpenSession implements ha.Store.
func (s *storeClient) OpenSession(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
	s.a.checkYields("Store.OpenSession")
	s.lastRenewal = s.a.n.clock()
	r := s.call(ctx, func() reply { return reply{session: s.a.w.store.open(s.a.n, ttl, s.a.patroni != nil)} })
	if r.err != nil {
		return nil, r.err
	}
	s.session = r.session.id
	return &storeSession{s, r.session}, nil
}

// Limits implements ha.Store.
func (s *storeClient) Limits() (l dcs.Limits) {
	if s.a.w.opt.WatchCache {
		l.PreferredTTL = time.Minute
	}
	return l
}

// Stats implements ha.Store.
func (s *storeClient) Stats() dcs.Stats { return dcs.Stats{} }

// Problems implements ha.Store.
func (s *storeClient) Problems() []problem.Problem { return nil }

type storeSession struct {
	store *storeClient
	se    *session
}

// ID implements dcs.Session.
func (s *storeSession) ID() string { return s.se.id }

// TTL implements dcs.Session.
func (s *storeSession) TTL() time.Duration { return s.se.ttl }

// Renew implements dcs.Session.
func (s *storeSession) Renew(ctx context.Context) error {
	s.store.a.checkYields("Session.Renew")
	s.store.lastRenewal = s.store.a.n.clock()
	return s.store.call(ctx, func() reply { return reply{err: s.store.a.w.store.renew(s.se.id)} }).err
}

func (s *storeSession) Renewed() (ago time.Duration, ok bool) { return 0, false }

// Close implements dcs.Session.
func (s *storeSession) Close(context.Context) error {
	s.store.a.checkYields("Session.Close")
	return nil
}
