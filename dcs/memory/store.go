package memory

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/problem"
)

// Store is a client of a Server, with its own prefix. It is safe for concurrent use.
//
// A key may be bound to any live session of the Server, including one opened by another Store.
type Store struct {
	server *Server
	prefix string
	closed bool // guarded by server.mu
}

var _ dcs.Store = (*Store)(nil)

// call calls perform under the server's mutex, unless ctx is done or the Store is closed.
func (s *Store) call(ctx context.Context, perform func() error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	s.server.mu.Lock()
	defer s.server.mu.Unlock()
	if s.closed {
		return dcs.ErrClosed
	}
	s.server.expireSessions()
	return perform()
}

// Read implements dcs.Store. The caller may modify the returned values.
func (s *Store) Read(ctx context.Context) (dcs.Snapshot, error) {
	var snap dcs.Snapshot
	err := s.call(ctx, func() error {
		snap = snapshotOf(s.server.entries, s.prefix)
		return nil
	})
	return snap, err
}

// Commit implements dcs.Store.
func (s *Store) Commit(ctx context.Context, txn dcs.Txn) (dcs.Result, error) {
	if err := s.Limits().Check(txn); err != nil {
		return dcs.Result{}, err
	}
	var r dcs.Result
	err := s.call(ctx, func() (err error) {
		r, err = s.server.commit(s.prefix, txn)
		return err
	})
	return r, err
}

// Watch implements dcs.Store.
func (s *Store) Watch(ctx context.Context, keys ...string) (<-chan struct{}, error) {
	var c <-chan struct{}
	err := s.call(ctx, func() error {
		c = s.server.addWatch(ctx, s.prefix, keys)
		return nil
	})
	return c, err
}

// OpenSession implements dcs.Store.
func (s *Store) OpenSession(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
	var opened dcs.Session
	err := s.call(ctx, func() error {
		ses := s.server.openSession(ttl)
		opened = &memorySession{store: s, id: ses.id, ttl: ses.ttl}
		return nil
	})
	return opened, err
}

// Limits implements dcs.Store.
func (s *Store) Limits() dcs.Limits {
	s.server.mu.Lock()
	defer s.server.mu.Unlock()
	return s.server.limits
}

// Cached implements dcs.Store. This backend keeps no cache.
func (s *Store) Cached() (snap dcs.Snapshot, age time.Duration, ok bool) { return snap, 0, false }

// Problems implements dcs.Store. This backend reports none.
func (s *Store) Problems() []problem.Problem { return nil }

// Close implements dcs.Store. Watches continue until their contexts are done.
func (s *Store) Close() error {
	s.server.mu.Lock()
	defer s.server.mu.Unlock()
	s.closed = true
	return nil
}

// memorySession is one session of a Store.
type memorySession struct {
	store *Store
	id    string
	ttl   time.Duration
}

var _ dcs.Session = (*memorySession)(nil)

// ID implements dcs.Session.
func (s *memorySession) ID() string { return s.id }

// TTL implements dcs.Session.
func (s *memorySession) TTL() time.Duration { return s.ttl }

// Renew implements dcs.Session.
func (s *memorySession) Renew(ctx context.Context) error {
	return s.store.call(ctx, func() error { return s.store.server.renewSession(s.id) })
}

// SinceRenewal implements dcs.Session. Only Renew renews the session.
func (s *memorySession) SinceRenewal() (ago time.Duration, ok bool) { return 0, false }

// Close implements dcs.Session.
func (s *memorySession) Close(ctx context.Context) error {
	return s.store.call(ctx, func() error {
		s.store.server.deleteSession(s.id)
		s.store.server.armExpiryTimer()
		return nil
	})
}
