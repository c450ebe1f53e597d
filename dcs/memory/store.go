package memory

import (
	"context"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/problem"
)

// Store is a client of a Server, with its own prefix and faults. It is safe for concurrent use.
//
// A key may be bound to any live session of the Server, including one opened by another Store.
type Store struct {
	prefix string

	// Guarded by server.mu.
	closed       bool
	delayedCalls []func()

	Faults
}

var _ dcs.Store = (*Store)(nil)

// callWithFaults calls perform under the server's mutex, subject to the injected faults. Only Read passes stale.
func (s *Store) callWithFaults(ctx context.Context, call dcs.Call, perform func() error, stale func([]entry)) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	s.server.mu.Lock()
	defer s.server.mu.Unlock()
	if s.closed {
		return dcs.ErrClosed
	}
	s.server.expireSessions()
	from := &s.Faults
	f, old := from.takeFault(call)
	if f == 0 {
		from = &s.server.Faults
		f, old = from.takeFault(call)
	}
	switch f {
	case 0:
		return perform()
	case Refuse:
		return ErrRefused
	case Hang, DropResponse:
		if f == DropResponse {
			_ = perform()
		}
		return noResponseError(call, from.hang(ctx))
	case LoseRequest:
		return noResponseError(call, ErrLost)
	case DelayRequest:
		s.delayedCalls = append(s.delayedCalls, func() { _ = perform() })
		return noResponseError(call, ErrLost)
	case LoseReply:
		_ = perform()
		return noResponseError(call, ErrLost)
	case Stale:
		stale(old)
		return nil
	default:
		return fmt.Errorf("memory: unknown fault %d", f)
	}
}

// Read implements dcs.Store. The caller may modify the returned values.
func (s *Store) Read(ctx context.Context) (dcs.Snapshot, error) {
	var snap dcs.Snapshot
	err := s.callWithFaults(ctx, dcs.CallRead, func() error {
		snap = snapshotOf(s.server.entries, s.prefix)
		return nil
	}, func(old []entry) { snap = snapshotOf(old, s.prefix) })
	if err != nil {
		return dcs.Snapshot{}, err
	}
	return snap, nil
}

// Commit implements dcs.Store.
func (s *Store) Commit(ctx context.Context, txn dcs.Txn) (dcs.Result, error) {
	if err := s.Limits().Check(txn); err != nil {
		return dcs.Result{}, err
	}
	var r dcs.Result
	err := s.callWithFaults(ctx, dcs.CallCommit, func() (err error) {
		r, err = s.server.commit(s.prefix, txn)
		return err
	}, nil)
	if err != nil {
		return dcs.Result{}, err
	}
	return r, nil
}

// Watch implements dcs.Store.
func (s *Store) Watch(ctx context.Context, keys ...string) (<-chan struct{}, error) {
	var c <-chan struct{}
	err := s.callWithFaults(ctx, dcs.CallWatch, func() error {
		c = s.server.addWatch(ctx, s.prefix, keys)
		return nil
	}, nil)
	if err != nil {
		return nil, err
	}
	return c, nil
}

// OpenSession implements dcs.Store.
func (s *Store) OpenSession(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
	var opened *memorySession
	err := s.callWithFaults(ctx, dcs.CallOpenSession, func() error {
		ses := s.server.openSession(ttl)
		opened = &memorySession{store: s, id: ses.id, ttl: ses.ttl}
		return nil
	}, nil)
	if err != nil {
		return nil, err
	}
	return opened, nil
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

// memorySession is one session of a Store, subject to the faults of that Store.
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
	return s.store.callWithFaults(ctx, dcs.CallRenew, func() error { return s.store.server.renewSession(s.id) }, nil)
}

// SinceRenewal implements dcs.Session. Only Renew renews the session.
func (s *memorySession) SinceRenewal() (ago time.Duration, ok bool) { return 0, false }

// Close implements dcs.Session.
func (s *memorySession) Close(ctx context.Context) error {
	return s.store.callWithFaults(ctx, dcs.CallCloseSession, func() error {
		s.store.server.deleteSession(s.id)
		s.store.server.armExpiryTimer()
		return nil
	}, nil)
}
