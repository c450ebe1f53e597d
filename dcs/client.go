package dcs

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/pgregent/pgregent/problem"
)

// Client wraps a Store and adds what every caller needs, so that backends do not have to implement it:
//
//   - A timeout for each call. No call outlives its context by more than 10 ms, even if the backend ignores the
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
	store   Store
	timeout time.Duration
	clock   Clock
	stats   *counters
}

var _ Store = (*Client)(nil)

// ClientOptions configures a Client. The zero value is valid.
type ClientOptions struct {
	// Timeout limits each call, in addition to its context. For Watch it limits only the setup. Zero or less means no
	// timeout.
	Timeout time.Duration

	// Clock measures latencies. Nil means a ProcessClock.
	Clock Clock
}

// NewClient returns a Client that wraps s. o may be nil. Closing the Client closes s.
func NewClient(s Store, o *ClientOptions) *Client {
	c := &Client{store: s, stats: newCounters()}
	if o != nil {
		c.timeout, c.clock = o.Timeout, o.Clock
	}
	if c.clock == nil {
		c.clock = ProcessClock()
	}
	return c
}

// ErrMalformed is returned for a Txn that violates the rules documented on Txn, Cond and Op. Nothing was sent.
var ErrMalformed = errors.New("the transaction is malformed")

// errNilResult reports a backend that returned neither a result nor an error.
var errNilResult = errors.New("the backend returned neither a result nor an error")

// errAbandoned marks a call that did not return after its context was done.
var errAbandoned = errors.New("the backend ignored context cancellation")

// Validate checks the rules common to all Stores: keys are not empty and do not begin with '/', no key appears twice in
// If or twice in Then, and a delete has neither a value nor a session. The error wraps ErrMalformed.
func (t Txn) Validate() error {
	for i, c := range t.If {
		if err := validateKey(c.Key); err != nil {
			return fmt.Errorf("%w: condition %d: %w", ErrMalformed, i+1, err)
		}
		for _, d := range t.If[:i] {
			if c.Key == d.Key {
				return fmt.Errorf("%w: duplicate condition on the key %q", ErrMalformed, c.Key)
			}
		}
	}
	for i, o := range t.Then {
		if err := validateKey(o.Key); err != nil {
			return fmt.Errorf("%w: operation %d: %w", ErrMalformed, i+1, err)
		}
		if o.Delete && (o.Session != "" || len(o.Value) != 0) {
			return fmt.Errorf("%w: the delete of %q must not have a value or a session", ErrMalformed, o.Key)
		}
		for _, p := range t.Then[:i] {
			if o.Key == p.Key {
				return fmt.Errorf("%w: duplicate operation on the key %q", ErrMalformed, o.Key)
			}
		}
	}
	return nil
}

func validateKey(key string) error {
	switch {
	case key == "":
		return errors.New("the key is empty")
	case key[0] == '/':
		return fmt.Errorf("the key %q begins with '/'; keys are relative to the prefix", key)
	}
	return nil
}

// Check returns an error that wraps ErrMalformed if t is invalid, or ErrTooLarge if t exceeds l.
func (l Limits) Check(t Txn) error {
	if err := t.Validate(); err != nil {
		return err
	}
	if n := len(t.If) + len(t.Then); l.MaxOps > 0 && n > l.MaxOps {
		return fmt.Errorf("%w: %d conditions and operations, the limit is %d", ErrTooLarge, n, l.MaxOps)
	}
	for _, o := range t.Then {
		if l.MaxValue > 0 && len(o.Value) > l.MaxValue {
			return fmt.Errorf("%w: the value of %q has %d bytes, the limit is %d", ErrTooLarge, o.Key, len(o.Value),
				l.MaxValue)
		}
	}
	return nil
}

// Read implements Store.
func (c *Client) Read(ctx context.Context) (Snapshot, error) {
	return runCall(ctx, c, CallRead, callSubject{}, c.store.Read, nil)
}

// Commit implements Store.
func (c *Client) Commit(ctx context.Context, txn Txn) (Result, error) {
	subj := callSubject{txn: &txn}
	if err := c.Limits().Check(txn); err != nil {
		c.stats.countRejectedLocally(CallCommit)
		return Result{}, wrapCallError(CallCommit, subj, err)
	}
	return runCall(ctx, c, CallCommit, subj, func(ctx context.Context) (Result, error) {
		return c.store.Commit(ctx, txn)
	}, nil)
}

// Watch implements Store. The timeout applies to the setup, not to the lifetime of the watch.
func (c *Client) Watch(ctx context.Context, keys ...string) (<-chan struct{}, error) {
	// The watch has its own context, which is canceled with the caller's or when the setup times out.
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
func (c *Client) OpenSession(ctx context.Context, ttl time.Duration) (Session, error) {
	onLateResult := func(s Session) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), ttl)
		defer cancel()
		_ = s.Close(ctx) // no caller has the session; if this fails, it expires after its TTL
	}
	s, err := runCall(ctx, c, CallOpenSession, callSubject{}, func(ctx context.Context) (Session, error) {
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
func (c *Client) Limits() Limits { return c.store.Limits() }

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
func (c *Client) Cached() (snap Snapshot, age time.Duration, ok bool) { return c.store.Cached() }

// Backend returns the wrapped Store, for access to backend-specific methods.
func (c *Client) Backend() Store { return c.store }

// Problems implements Store.
func (c *Client) Problems() []problem.Problem { return c.store.Problems() }

// clientSession applies the Client's timeout, error handling and counters to a Session.
type clientSession struct {
	Session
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
