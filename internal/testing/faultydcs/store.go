package faultydcs

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/memory"
	"github.com/pgregent/pgregent/internal/wire/dcsclient"
)

// Server is a memory.Server whose faults apply to all its Stores. It is safe for concurrent use.
type Server struct {
	*memory.Server
	Faults

	mu sync.Mutex // serializes the calls of all Stores
}

// NewServer returns an empty server whose sessions expire on clock.
func NewServer(clock dcs.Clock) *Server {
	s := &Server{Server: memory.NewServer(clock)}
	s.server = s
	return s
}

// Open returns a new Store for the keys under prefix.
func (s *Server) Open(prefix string) *Store {
	store := &Store{Store: s.Server.Open(prefix), Faults: Faults{server: s}}
	if prefix != "" {
		store.prefix = strings.TrimRight(prefix, "/") + "/"
	}
	return store
}

// Store is a client of a Server, with its own faults. It is safe for concurrent use.
type Store struct {
	*memory.Store // never closed, so that delayed requests can still be applied
	Faults
	prefix string

	// Guarded by server.mu.
	closed       bool
	delayedCalls []func()
}

var _ dcs.Store = (*Store)(nil)

// callWithFaults calls perform under the server's mutex, subject to the injected faults. Only Read passes stale.
func callWithFaults[R any](ctx context.Context, s *Store, call dcsclient.Call, perform func(context.Context) (R, error),
	stale func(dcs.Snapshot) R) (none R, _ error) {
	if err := ctx.Err(); err != nil {
		return none, err
	}
	s.server.mu.Lock()
	defer s.server.mu.Unlock()
	if s.closed {
		return none, dcs.ErrClosed
	}
	from := &s.Faults
	f, old := from.takeFault(call)
	if f == 0 {
		from = &s.server.Faults
		f, old = from.takeFault(call)
	}
	// A request that was sent is applied even if its sender has given up.
	applyUnseen := func() { _, _ = perform(context.WithoutCancel(ctx)) }
	switch f {
	case 0:
		return perform(ctx)
	case Refuse:
		return none, ErrRefused
	case Hang, DropResponse:
		if f == DropResponse {
			applyUnseen()
		}
		return none, noResponseError(call, from.hang(ctx))
	case LoseRequest:
		return none, noResponseError(call, ErrLost)
	case DelayRequest:
		s.delayedCalls = append(s.delayedCalls, applyUnseen)
		return none, noResponseError(call, ErrLost)
	case LoseReply:
		applyUnseen()
		return none, noResponseError(call, ErrLost)
	case Stale:
		return stale(old), nil
	default:
		return none, fmt.Errorf("memory: unknown fault %d", f)
	}
}

// Read implements dcs.Store.
func (s *Store) Read(ctx context.Context) (dcs.Snapshot, error) {
	return callWithFaults(ctx, s, dcsclient.CallRead, s.Store.Read, func(all dcs.Snapshot) (own dcs.Snapshot) {
		for _, item := range all.Items {
			if key, ok := strings.CutPrefix(item.Key, s.prefix); ok {
				item.Key, item.Value = key, bytes.Clone(item.Value)
				own.Items = append(own.Items, item)
			}
		}
		return own
	})
}

// Commit implements dcs.Store.
func (s *Store) Commit(ctx context.Context, txn dcs.Txn) (dcs.Result, error) {
	if err := s.Limits().Check(txn); err != nil {
		return dcs.Result{}, err
	}
	return callWithFaults(ctx, s, dcsclient.CallCommit, func(ctx context.Context) (dcs.Result, error) {
		return s.Store.Commit(ctx, txn)
	}, nil)
}

// Watch implements dcs.Store.
func (s *Store) Watch(ctx context.Context, keys ...string) (<-chan struct{}, error) {
	return callWithFaults(ctx, s, dcsclient.CallWatch, func(context.Context) (<-chan struct{}, error) {
		return s.Store.Watch(ctx, keys...) // the watch always ends with the caller's context
	}, nil)
}

// OpenSession implements dcs.Store.
func (s *Store) OpenSession(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
	return callWithFaults(ctx, s, dcsclient.CallOpenSession, func(ctx context.Context) (dcs.Session, error) {
		opened, err := s.Store.OpenSession(ctx, ttl)
		if err != nil {
			return nil, err
		}
		return &session{Session: opened, store: s}, nil
	}, nil)
}

// Close implements dcs.Store. Watches continue until their contexts are done.
func (s *Store) Close() error {
	s.server.mu.Lock()
	defer s.server.mu.Unlock()
	s.closed = true
	return nil
}

// session is one session of a Store, subject to the faults of that Store.
type session struct {
	dcs.Session
	store *Store
}

// Renew implements dcs.Session.
func (s *session) Renew(ctx context.Context) error {
	return s.call(ctx, dcsclient.CallRenew, s.Session.Renew)
}

// Close implements dcs.Session.
func (s *session) Close(ctx context.Context) error {
	return s.call(ctx, dcsclient.CallCloseSession, s.Session.Close)
}

func (s *session) call(ctx context.Context, call dcsclient.Call, perform func(context.Context) error) error {
	_, err := callWithFaults(ctx, s.store, call, func(ctx context.Context) (struct{}, error) {
		return struct{}{}, perform(ctx)
	}, nil)
	return err
}
