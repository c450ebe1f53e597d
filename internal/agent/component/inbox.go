package component

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/internal/wire/api"
)

// Inbox holds callbacks from observers, tasks and API requests, which the loop runs between two HA cycles. State that a
// cycle relies on changes only this way.
type Inbox struct {
	host   sched.Host
	queue  []func()
	opened bool // the loop has been started
	closed bool // the loop has ended or is about to
}

// Open records that the loop is starting. It returns false if the loop has been started before.
func (in *Inbox) Open() bool {
	first := !in.opened
	in.opened = true
	return first
}

// Opened reports whether Open has been called.
func (in *Inbox) Opened() bool { return in.opened }

// Close records that the loop has ended. Later callbacks are dropped.
func (in *Inbox) Close() { in.closed = true }

// Closed reports whether Close has been called.
func (in *Inbox) Closed() bool { return in.closed }

// HasPending reports whether any callback is queued.
func (in *Inbox) HasPending() bool { return len(in.queue) > 0 }

// WakeLoop makes the loop run another HA cycle.
func (in *Inbox) WakeLoop() { in.Post(func() {}) }

// Post queues f for the loop and wakes it.
func (in *Inbox) Post(f func()) {
	if !in.closed {
		in.queue = append(in.queue, f)
	}
}

// PostExternal is like Post for callers that do not run under the host.
func (in *Inbox) PostExternal(f func()) { in.host.Do(func() { in.Post(f) }) }

// Drain runs the queued callbacks and returns their number.
func (in *Inbox) Drain() (count int) {
	for ; len(in.queue) > 0; count++ {
		f := in.queue[0]
		in.queue = in.queue[1:]
		f()
	}
	return count
}

// RunInLoop runs f between two HA cycles and waits for it. Tasks and API requests use it to change state that a cycle
// relies on.
func (in *Inbox) RunInLoop(ctx context.Context, f func() error) (err error) {
	done := false
	in.Post(func() { err, done = f(), true })
	in.host.Await(ctx, sched.NoTimeout, func() bool { return done || in.closed })
	switch {
	case done:
		return err
	case in.closed:
		return &api.Refusal{Text: "the agent is stopping"}
	}
	return ctx.Err()
}

// requestTimeout limits how long a request without a context waits for the loop. The loop blocks only on DCS calls,
// which take less time.
const requestTimeout = 15 * time.Second

// SubmitRequest is like RunInLoopExternal, but never runs f after the wait has timed out. An operator who has received an
// error does not expect the request to be carried out. f must not yield.
func (in *Inbox) SubmitRequest(f func() error) error {
	deadline := in.host.Now() + requestTimeout
	return in.RunInLoopExternal(func() error {
		if in.host.Now() >= deadline {
			return context.DeadlineExceeded
		}
		return f()
	})
}

// RunInLoopExternal is like RunInLoop for callers that do not run under the host. It fails immediately before Open.
func (in *Inbox) RunInLoopExternal(f func() error) error {
	ctx, cancel := in.host.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	_, err := sched.Do(in.host, func() (any, error) {
		if !in.opened {
			return nil, &api.Refusal{Text: "the agent has not started yet"}
		}
		return nil, in.RunInLoop(ctx, f)
	})
	return err
}
