package admin

import (
	"context"
	"errors"
)

var errClosed = errors.New("the client is closed")

// Close closes the DCS and the connections to members. Later requests fail with [ErrUnavailable]. Every wait, whether it
// is in progress or begins later, ends with [ErrOutcomeUnknown]; the members continue the operations that they have accepted.
func (c *Client) Close() error {
	c.mu.Lock()
	store := c.store
	c.store = nil
	c.endLifetime(errClosed)
	c.mu.Unlock()

	c.rest.CloseIdleConnections()
	if store == nil {
		return nil
	}
	return store.Close()
}

func (c *Client) isClosed() bool { return c.lifetime.Err() != nil }

// withCancelOnClose returns a context that is also canceled by Close. Every wait that outlasts a failed request needs one.
func (c *Client) withCancelOnClose(ctx context.Context) (_ context.Context, release func()) {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(c.lifetime, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}

// contextErr is like ctx.Err, but returns errClosed if the client is closed.
func (c *Client) contextErr(ctx context.Context) error {
	if c.isClosed() {
		return errClosed
	}
	return ctx.Err()
}
