package agent

import (
	"context"
	"log/slog"
	"time"

	"github.com/pgregent/pgregent/ha/api"
	"github.com/pgregent/pgregent/internal/sched"
)

// common holds the dependencies that all components of a node share.
type common struct {
	cfg          Config
	deps         Deps
	log          *slog.Logger
	host         sched.Host
	problems     problems
	counters     counters
	repeats      logLimiter
	trace        *tracer
	writeTracker *writeTracker

	// inbox holds callbacks from observers, tasks and API requests, which the loop runs between two HA cycles. State
	// that a cycle relies on changes only this way.
	inbox     []func()
	runCalled bool
	runEnded  bool // Run has returned or is about to
}

// post queues f for the loop and wakes it.
func (c *common) post(f func()) {
	if !c.runEnded {
		c.inbox = append(c.inbox, f)
	}
}

// postExternal is like post for callers that do not run under the host.
func (c *common) postExternal(f func()) { c.host.Do(func() { c.post(f) }) }

// drainInbox runs the queued callbacks and returns their number.
func (c *common) drainInbox() (taken int) {
	for ; len(c.inbox) > 0; taken++ {
		f := c.inbox[0]
		c.inbox = c.inbox[1:]
		f()
	}
	return taken
}

// inLoop runs f between two HA cycles and waits for it. Tasks and API requests use it to change state that a cycle
// relies on.
func (c *common) inLoop(ctx context.Context, f func() error) (err error) {
	done := false
	c.post(func() { err, done = f(), true })
	c.host.Await(ctx, sched.NoTimeout, func() bool { return done || c.runEnded })
	switch {
	case done:
		return err
	case c.runEnded:
		return &api.Refusal{Text: "the agent is stopping"}
	}
	return ctx.Err()
}

// requestTimeout limits how long a request without a context waits for the loop. The loop blocks only on DCS calls,
// which take less time.
const requestTimeout = 15 * time.Second

// request is like inLoop for callers that do not run under the host. It fails immediately if Run has not been called.
func (c *common) request(f func() error) error {
	ctx, cancel := c.host.Within(context.Background(), requestTimeout)
	defer cancel()
	_, err := sched.Do(c.host, func() (any, error) {
		if !c.runCalled {
			return nil, &api.Refusal{Text: "the agent has not started yet"}
		}
		return nil, c.inLoop(ctx, f)
	})
	return err
}

// withTimeout calls f with a context that expires after limit.
func (c *common) withTimeout(ctx context.Context, limit time.Duration, f func(context.Context) error) error {
	call, cancel := c.host.Within(ctx, limit)
	defer cancel()
	return f(call)
}

// sleep waits for d. It returns false if ctx is done first.
func (c *common) sleep(ctx context.Context, d time.Duration) bool {
	c.host.Await(ctx, d, func() bool { return false })
	return ctx.Err() == nil
}
