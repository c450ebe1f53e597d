// Package dcsclient wraps a dcs.Store with a bound on each call, error context and counters.
package dcsclient

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/problem"
)

// Client wraps a Store and adds what every caller needs, so that backends do not have to implement it:
//
//   - A bound on each call. No call outlives its context by more than 10 ms, even if the backend ignores the
//     context; such a call is abandoned and counted in CallStats.Abandoned.
//   - Errors that name the operation, such as "dcs: commit lease,leader: ...". They still match with errors.Is.
//   - Error classification on cancellation. A Commit, OpenSession, Renew or Session.Close that was in flight returns
//     ErrUnknown unless the backend reports a definite outcome. A call that was never started does not.
//   - Rejection of a malformed Txn (ErrMalformed) or one that exceeds Limits (ErrTooLarge) before it is sent.
//   - Counters and latency histograms (Stats).
//
// Client neither retries nor caches: only the caller knows whether a call with an unknown outcome may be repeated. It
// is safe for concurrent use.
//
// An abandoned call may still take effect later, like any request that timed out. If an abandoned OpenSession succeeds,
// Client closes the session.
type Client struct {
	store dcs.Store
	stats *counters
}

var _ dcs.Store = (*Client)(nil)

// New returns a Client that wraps s. Closing the Client closes s.
func New(s dcs.Store) *Client {
	return &Client{store: s, stats: newCounters()}
}

// errNilResult reports a backend that returned neither a result nor an error.
var errNilResult = errors.New("the backend returned neither a result nor an error")

// errAbandoned marks a call that did not return after its context was done.
var errAbandoned = errors.New("the backend ignored context cancellation")

// Read implements Store.
func (c *Client) Read(ctx context.Context) (dcs.Snapshot, error) {
	return runCall(ctx, c, CallRead, callSubject{}, c.store.Read, nil)
}

// Commit implements Store.
func (c *Client) Commit(ctx context.Context, txn dcs.Txn) (dcs.Result, error) {
	subj := callSubject{txn: &txn}
	if err := c.Limits().Check(txn); err != nil {
		c.stats.countRejectedLocally(CallCommit)
		return dcs.Result{}, wrapCallError(CallCommit, subj, err)
	}
	return runCall(ctx, c, CallCommit, subj, func(ctx context.Context) (dcs.Result, error) {
		return c.store.Commit(ctx, txn)
	}, nil)
}

// Watch implements Store.
func (c *Client) Watch(ctx context.Context, keys ...string) (<-chan struct{}, error) {
	// The watch has its own context, which is canceled with the caller's or when the setup fails.
	watchCtx, cancel := context.WithCancel(ctx)
	ch, err := runCall(ctx, c, CallWatch, callSubject{text: strings.Join(keys, ",")},
		func(setup context.Context) (<-chan struct{}, error) {
			stop := context.AfterFunc(setup, cancel)
			ch, err := c.store.Watch(watchCtx, keys...)
			if ch == nil && err == nil {
				return nil, errNilResult
			}
			if err == nil && !stop() {
				return nil, context.Cause(setup)
			}
			return ch, err
		}, nil)
	if err != nil {
		cancel()
		return nil, err
	}
	context.AfterFunc(ctx, cancel) // from here on, only the caller cancels the watch
	return ch, nil
}

// OpenSession implements Store.
func (c *Client) OpenSession(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
	onLateResult := func(s dcs.Session) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), ttl)
		defer cancel()
		_ = s.Close(ctx) // no caller has the session; if this fails, it expires after its TTL
	}
	s, err := runCall(ctx, c, CallOpenSession, callSubject{}, func(ctx context.Context) (dcs.Session, error) {
		s, err := c.store.OpenSession(ctx, ttl)
		if s == nil && err == nil {
			err = errNilResult
		}
		return s, err
	}, onLateResult)
	if err != nil {
		return nil, err
	}
	return &clientSession{Session: s, client: c}, nil
}

// Limits implements Store. The result can change as the backend learns the server's limits.
func (c *Client) Limits() dcs.Limits { return c.store.Limits() }

// Close implements Store.
func (c *Client) Close() error {
	if err := c.store.Close(); err != nil {
		return fmt.Errorf("dcs: close: %w", err)
	}
	return nil
}

// Stats returns a snapshot of the counters.
func (c *Client) Stats() Stats { return c.stats.snapshot() }

// Cached implements Store.
func (c *Client) Cached() (snap dcs.Snapshot, age time.Duration, ok bool) { return c.store.Cached() }

// Backend returns the wrapped Store, for access to backend-specific methods.
func (c *Client) Backend() dcs.Store { return c.store }

// Problems implements Store.
func (c *Client) Problems() []problem.Problem { return c.store.Problems() }

// clientSession applies the Client's bound on calls, error handling and counters to a Session.
type clientSession struct {
	dcs.Session
	client *Client
}

// Renew implements Session.
func (s *clientSession) Renew(ctx context.Context) error {
	_, err := runCall(ctx, s.client, CallRenew, callSubject{text: s.ID()}, func(ctx context.Context) (struct{}, error) {
		return struct{}{}, s.Session.Renew(ctx)
	}, nil)
	return err
}

// Close implements Session.
func (s *clientSession) Close(ctx context.Context) error {
	_, err := runCall(ctx, s.client, CallCloseSession, callSubject{text: s.ID()}, func(ctx context.Context) (struct{}, error) {
		return struct{}{}, s.Session.Close(ctx)
	}, nil)
	return err
}
