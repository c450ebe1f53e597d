package agent

import (
	"context"
	"log/slog"
	"time"

	"github.com/pgregent/pgregent/ha/rest"
)

// common is what every part of a node works with.
type common struct {
	cfg          Config
	deps         Surroundings
	log          *slog.Logger
	host         Host
	problems     problems
	counters     counters
	repeats      logLimiter
	trace        *tracer
	writeTracker *writeTracker

	// inbox is what observers, tasks and requests have found out, for the loop to take between two turns. What a turn
	// relies on is changed by nobody else.
	inbox     []func()
	runCalled bool // Run was called
	runEnded  bool // Run has returned, or is about to
}

// post hands f to the loop and wakes it.
func (c *common) post(f func()) {
	if !c.runEnded {
		c.inbox = append(c.inbox, f)
	}
}

// postExternal is post for somebody outside.
func (c *common) postExternal(f func()) { c.host.Do(func() { c.post(f) }) }

// drainInbox runs what the inbox holds, and returns how much that was.
func (c *common) drainInbox() (taken int) {
	for ; len(c.inbox) > 0; taken++ {
		f := c.inbox[0]
		c.inbox = c.inbox[1:]
		f()
	}
	return taken
}

// inLoop runs f between two turns of the loop, and waits for it: a task or a request changes nothing by itself that a
// turn relies on.
func (c *common) inLoop(ctx context.Context, f func() error) (err error) {
	done := false
	c.post(func() { err, done = f(), true })
	c.host.Await(ctx, noTimeout, func() bool { return done || c.runEnded })
	switch {
	case done:
		return err
	case c.runEnded:
		return &rest.Refusal{Text: "this node is stopping"}
	}
	return ctx.Err()
}

// requestTimeout is how long the loop may take to take a request in that comes without a context. It waits for nothing but
// store calls, which are shorter.
const requestTimeout = 15 * time.Second

// request is inLoop for somebody outside. Without a loop it waits for none.
func (c *common) request(f func() error) error {
	ctx, cancel := c.host.Within(context.Background(), requestTimeout)
	defer cancel()
	_, err := enter(c.host, func() (any, error) {
		if !c.runCalled {
			return nil, &rest.Refusal{Text: "this node has not started yet"}
		}
		return nil, c.inLoop(ctx, f)
	})
	return err
}

// withTimeout calls f with a context that ends after limit.
func (c *common) withTimeout(ctx context.Context, limit time.Duration, f func(context.Context) error) error {
	call, cancel := c.host.Within(ctx, limit)
	defer cancel()
	return f(call)
}

// sleep waits for d; it returns false when ctx ended first.
func (c *common) sleep(ctx context.Context, d time.Duration) bool {
	c.host.Await(ctx, d, func() bool { return false })
	return ctx.Err() == nil
}
