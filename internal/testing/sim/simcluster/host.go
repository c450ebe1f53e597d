package simcluster

import (
	"context"
	"errors"
	"iter"
	"runtime/debug"
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/agent/sched"
)

// coroutineHost implements sched.Host for one agent. It runs the production code as coroutines, one at a time. Every
// blocking operation yields to the World until its result is due, so the event queue and the seed determine the order
// of everything.
type coroutineHost struct {
	p          *process
	current    *coroutine
	coroutines []*coroutine // all unfinished coroutines
	waitQueue  []*coroutine // in the order in which they began to wait
}

var _ sched.Host = (*coroutineHost)(nil)

// coroutine is one logical goroutine of the agent.
type coroutine struct {
	next  func() (struct{}, bool)
	stop  func()
	yield func(struct{}) bool

	inCall bool // it is inside Host.Call

	ctx           context.Context
	waitCondition func() bool
	timedOut      bool // its wait has timed out
	waitSeq       int  // number of waits so far; identifies the current one
}

// errProcessKilled unwinds the coroutines of a killed process.
var errProcessKilled = errors.New("the process was killed")

const noTimeout = sched.NoTimeout

func (h *coroutineHost) Now() time.Duration { return h.p.n.clock() }

func (h *coroutineHost) Date() time.Time { return wallClock(h.p.n.w.now) }

func (h *coroutineHost) Go(f func()) {
	k := h.newCoroutine(f)
	h.p.postAfter(0, func() {
		h.resume(k)
		h.resumeReady()
	})
}

// newCoroutine creates a coroutine for f, which resume starts.
func (h *coroutineHost) newCoroutine(f func()) *coroutine {
	k := &coroutine{}
	k.next, k.stop = iter.Pull(func(yield func(struct{}) bool) {
		k.yield = yield
		defer func() {
			if r := recover(); r != nil && r != any(errProcessKilled) {
				debug.PrintStack() // iter.Pull passes the panic on without this stack.
				panic(r)
			}
		}()
		f()
	})
	h.coroutines = append(h.coroutines, k)
	return k
}

// Do runs f immediately. If the caller is not a coroutine, f must not block; see Go.
func (h *coroutineHost) Do(f func()) {
	h.current.run(false, f)
	if h.current == nil {
		h.resumeReady()
	}
}

// Call runs f directly, because simulated dependencies yield on their own. It records the call for
// checkSchedulerYielded.
func (h *coroutineHost) Call(f func()) {
	h.checkNotInCall("Call")
	h.current.run(true, f)
}

// run calls f with inCall set as given. k is nil outside a coroutine.
func (k *coroutine) run(inCall bool, f func()) {
	if k != nil {
		defer func(before bool) { k.inCall = before }(k.inCall)
		k.inCall = inCall
	}
	f()
}

// resume runs a coroutine until it blocks or returns.
func (h *coroutineHost) resume(k *coroutine) {
	before := h.current
	h.current = k
	_, alive := k.next()
	h.current = before
	if !alive {
		h.coroutines = slices.DeleteFunc(h.coroutines, func(o *coroutine) bool { return o == k })
	}
}

// resumeReady resumes ready coroutines until none is left.
func (h *coroutineHost) resumeReady() {
	for !h.p.dead {
		i := slices.IndexFunc(h.waitQueue, (*coroutine).isReady)
		if i < 0 {
			return
		}
		k := h.waitQueue[i]
		h.waitQueue = slices.Delete(h.waitQueue, i, i+1)
		h.resume(k)
	}
}

func (k *coroutine) isReady() bool { return k.timedOut || k.waitCondition() || k.ctx.Err() != nil }

func (h *coroutineHost) Await(ctx context.Context, timeout time.Duration, done func() bool) bool {
	h.checkNotInCall("Await")
	if a := h.p.n.agent; a != nil && a.host == h {
		defer a.checkLoopNotBlockedByDisk(timeout)()
	}
	return h.block(ctx, timeout, done)
}

// block is Await for the simulated dependencies, which wait inside Call.
func (h *coroutineHost) block(ctx context.Context, timeout time.Duration, done func() bool) bool {
	if done() {
		return true
	}
	k := h.current
	switch {
	case h.p.dead:
		panic(errProcessKilled)
	case k == nil:
		panic("simcluster: blocking call outside a coroutine")
	}
	k.ctx, k.waitCondition = ctx, done
	for at := min(addTimeout(h.Now(), timeout), contextDeadline(ctx)); !k.isReady(); {
		k.timedOut = false
		k.waitSeq++
		if at != noTimeout {
			h.setWaitTimer(k, k.waitSeq, at)
		}
		h.waitQueue = append(h.waitQueue, k)
		if !k.yield(struct{}{}) {
			panic(errProcessKilled)
		}
	}
	k.timedOut = false
	k.waitSeq++ // invalidates its timer
	return done()
}

// setWaitTimer ends a wait at the given time. The timer checks the clock again, because its rate may have changed.
func (h *coroutineHost) setWaitTimer(k *coroutine, wait int, at time.Duration) {
	h.p.setTimer(max(h.p.n.toSimTime(at), h.p.n.w.now+1), func() bool { return k.waitSeq == wait }, func() {
		if k.timedOut = h.Now() >= at; !k.timedOut {
			h.setWaitTimer(k, wait, at)
			return
		}
		h.resumeReady()
	})
}

// awaitResponse starts an operation with begin and waits for it to call respond. It returns ctx.Err() if ctx is done
// first.
func (h *coroutineHost) awaitResponse(ctx context.Context, begin func(respond func())) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	responded := false
	begin(func() { h.Do(func() { responded = true }) })
	if h.block(ctx, noTimeout, func() bool { return responded }) {
		return nil
	}
	return ctx.Err()
}

// sleep waits for d or until ctx is done.
func (h *coroutineHost) sleep(ctx context.Context, d time.Duration) error {
	return h.awaitResponse(ctx, func(respond func()) { h.p.postAfter(d, respond) })
}

// stopCoroutines terminates all coroutines when their process exits.
func (h *coroutineHost) stopCoroutines() {
	for _, k := range slices.Clone(h.coroutines) {
		h.current = k
		k.stop()
	}
	h.current, h.coroutines, h.waitQueue = nil, nil, nil
}

// clockContext is a context on a node's clock. It overrides only Err, the only method that the agent uses.
type clockContext struct {
	context.Context
	host     *coroutineHost
	parent   *clockContext
	deadline time.Duration
	ended    bool
}

func (h *coroutineHost) WithTimeout(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	parent, _ := ctx.(*clockContext)
	s := &clockContext{Context: context.Background(), host: h, parent: parent, deadline: addTimeout(h.Now(), timeout)}
	return s, func() { h.Do(func() { s.ended = true }) }
}

func addTimeout(now, d time.Duration) time.Duration {
	if d == noTimeout {
		return noTimeout
	}
	return now + d
}

// contextDeadline returns a context's deadline on the node's clock.
func contextDeadline(ctx context.Context) time.Duration {
	at := noTimeout
	for s, _ := ctx.(*clockContext); s != nil; s = s.parent {
		at = min(at, s.deadline)
	}
	return at
}

// Err implements context.Context.
func (s *clockContext) Err() error {
	for ; s != nil; s = s.parent {
		switch {
		case s.ended:
			return context.Canceled
		case s.deadline <= s.host.Now():
			return context.DeadlineExceeded
		}
	}
	return nil
}
