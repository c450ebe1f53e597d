package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/internal/wire/dcsclient"
	"github.com/pgregent/pgregent/problem"
)

const (
	// firstConnectTimeout is short, so that the cause of a failure is logged early.
	firstConnectTimeout = 2 * time.Second
	connectTimeout      = 10 * time.Second
	connectBackoff      = 500 * time.Millisecond
	// rejectedBackoff follows an error that only an operator can fix.
	rejectedBackoff = 5 * time.Second
	// firstAttemptWait is how long startup waits for the first attempt. It must stay well below fence.await_agent: a
	// restarted agent has to attach to its guard whether or not the DCS is available.
	firstAttemptWait = 250 * time.Millisecond
)

// connectingStore is a dcs.Store that opens its backend in the background and retries until it succeeds. Until then,
// each call waits for the current attempt and returns its error. It is safe for concurrent use.
type connectingStore struct {
	// foundUnavailable is closed after the first attempt that found the DCS unavailable.
	foundUnavailable chan struct{}
	// configErrors receives the first error that is caused by the configuration.
	configErrors chan error

	// serverProblems, if set before the store is used, returns the problems of a server that the daemon runs itself.
	serverProblems func() []problem.Problem

	cancel context.CancelFunc
	done   chan struct{} // closed when no more attempts are made

	mu          sync.Mutex
	nextOpen    openFunc          // if not nil, it supersedes the function of the current attempt
	client      *dcsclient.Client // nil until connected
	lastErr     error             // of the last attempt
	attemptDone chan struct{}     // closed when the current attempt has finished
}

// openFunc makes one attempt to open a backend.
type openFunc func(context.Context) (*dcsclient.Client, error)

var _ dcs.Store = (*connectingStore)(nil)

// startConnectingStore starts connecting and returns immediately. Close stops it.
func startConnectingStore(open openFunc, log *slog.Logger) *connectingStore {
	ctx, cancel := context.WithCancel(context.Background())
	s := &connectingStore{
		foundUnavailable: make(chan struct{}),
		configErrors:     make(chan error, 1),
		cancel:           cancel,
		done:             make(chan struct{}),
		attemptDone:      make(chan struct{}),
	}
	go s.run(ctx, open, log)
	return s
}

func (s *connectingStore) run(ctx context.Context, open openFunc, log *slog.Logger) {
	defer close(s.done)
	started := time.Now()
	markUnavailable := sync.OnceFunc(func() { close(s.foundUnavailable) })
	timeout := firstConnectTimeout
	for attempts := 1; ; attempts++ {
		call, cancel := context.WithTimeout(ctx, timeout)
		client, err := open(call)
		timedOut := call.Err() != nil
		cancel()
		timeout = connectTimeout

		backoff := connectBackoff
		switch {
		case err == nil:
		case timedOut || errors.Is(err, dcs.ErrUnavailable):
			markUnavailable()
		default:
			backoff = rejectedBackoff
			select {
			case s.configErrors <- err:
			default:
			}
		}
		if next := s.publishAttemptResult(client, err); next != nil {
			if err == nil {
				_ = client.Close() // It has the previous settings, and was never used.
			}
			open = next
			continue
		}
		if err == nil {
			if attempts > 1 {
				log.Info("connected to the DCS", "waited", time.Since(started).Round(time.Second))
			}
			return
		}
		if osproc.Sleep(ctx, backoff) != nil {
			return
		}
	}
}

// setOpenFunc makes the following attempts use open. It returns false, and does nothing, if the backend is already open.
func (s *connectingStore) setOpenFunc(open openFunc) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.client != nil {
		return false
	}
	s.nextOpen = open
	return true
}

// publishAttemptResult publishes the result of an attempt. If setOpenFunc has superseded the attempt, it returns the
// new function instead.
func (s *connectingStore) publishAttemptResult(client *dcsclient.Client, err error) openFunc {
	s.mu.Lock()
	defer s.mu.Unlock()
	if next := s.nextOpen; next != nil {
		s.nextOpen = nil
		return next
	}
	s.client = client
	s.lastErr = err
	close(s.attemptDone)
	s.attemptDone = make(chan struct{})
	return nil
}

// currentClient returns the backend's client, or nil if it is not open yet.
func (s *connectingStore) currentClient() *dcsclient.Client {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.client
}

// awaitClient returns the backend's client. If it is not open yet, it waits for the current attempt or for ctx.
func (s *connectingStore) awaitClient(ctx context.Context) (*dcsclient.Client, error) {
	s.mu.Lock()
	client, attempt := s.client, s.attemptDone
	s.mu.Unlock()
	if client != nil {
		return client, nil
	}
	closed := false
	select {
	case <-attempt:
	case <-ctx.Done():
	case <-s.done:
		closed = true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.client != nil:
		return s.client, nil
	case closed:
		return nil, dcs.ErrClosed
	case s.lastErr != nil:
		return nil, s.lastErr
	}
	return nil, fmt.Errorf("not connected to the DCS yet: %w", context.Cause(ctx))
}

// awaitConfigurationError waits up to firstAttemptWait for the first attempt, and returns its error if the
// configuration is the cause.
func (s *connectingStore) awaitConfigurationError() error {
	select {
	case err := <-s.configErrors:
		return err
	case <-s.done:
	case <-time.After(firstAttemptWait):
	}
	return nil
}

// Read implements dcs.Store.
func (s *connectingStore) Read(ctx context.Context) (dcs.Snapshot, error) {
	client, err := s.awaitClient(ctx)
	if err != nil {
		return dcs.Snapshot{}, err
	}
	return client.Backend().Read(ctx)
}

// Commit implements dcs.Store.
func (s *connectingStore) Commit(ctx context.Context, txn dcs.Txn) (dcs.Result, error) {
	client, err := s.awaitClient(ctx)
	if err != nil {
		return dcs.Result{}, err
	}
	return client.Backend().Commit(ctx, txn)
}

// Watch implements dcs.Store.
func (s *connectingStore) Watch(ctx context.Context, keys ...string) (<-chan struct{}, error) {
	client, err := s.awaitClient(ctx)
	if err != nil {
		return nil, err
	}
	return client.Backend().Watch(ctx, keys...)
}

// OpenSession implements dcs.Store.
func (s *connectingStore) OpenSession(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
	client, err := s.awaitClient(ctx)
	if err != nil {
		return nil, err
	}
	return client.Backend().OpenSession(ctx, ttl)
}

// Limits implements dcs.Store. The limits are zero, which means unknown, until the backend is open.
func (s *connectingStore) Limits() dcs.Limits {
	if client := s.currentClient(); client != nil {
		return client.Limits()
	}
	return dcs.Limits{}
}

// Cached implements dcs.Store.
func (s *connectingStore) Cached() (snap dcs.Snapshot, age time.Duration, ok bool) {
	if client := s.currentClient(); client != nil {
		return client.Cached()
	}
	return snap, 0, false
}

// Problems implements dcs.Store.
func (s *connectingStore) Problems() []problem.Problem {
	var all []problem.Problem
	if s.serverProblems != nil {
		all = s.serverProblems()
	}
	if client := s.currentClient(); client != nil {
		all = append(all, client.Problems()...)
	}
	return all
}

// Close implements dcs.Store.
func (s *connectingStore) Close() error {
	s.cancel()
	<-s.done
	if client := s.currentClient(); client != nil {
		return client.Close()
	}
	return nil
}
