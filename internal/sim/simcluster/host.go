package simcluster

import (
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/sched"
)

// host implements sched.Host for one agent. It runs the production code as coroutines, one at a time. Every blocking
// operation yields to the World until its result is due, so the event queue and the seed determine the order of
// everything.
type host struct {
	p          *process
	running    *coroutine
	coroutines []*coroutine // all unfinished coroutines
	waiting    []*coroutine // in the order in which they began to wait
}

var _ sched.Host = (*host)(nil)

// coroutine is one logical goroutine of the agent.
type coroutine struct {
	next  func() (struct{}, bool)
	stop  func()
	yield func(struct{}) bool

	inCall bool // it is inside Host.Call

	ctx      context.Context
	done     func() bool
	timedOut bool // its wait has timed out
	wait     int  // number of waits so far; identifies the current one
}

// errDied unwinds the coroutines of a killed process.
var errDied = errors.New("the process was killed")

const noTimeout = sched.NoTimeout

func (h *host) Now() time.Duration { return h.p.n.clock() }

func (h *host) Date() time.Time { return wallClock(h.p.n.w.now) }

func (h *host) Go(f func()) {
	k := h.begin(f)
	h.p.post(0, func() {
		h.resume(k)
		h.settle()
	})
}

// begin creates a coroutine for f, which resume starts.
func (h *host) begin(f func()) *coroutine {
	k := &coroutine{}
	k.next, k.stop = iter.Pull(func(yield func(struct{}) bool) {
		k.yield = yield
		defer func() {
			if r := recover(); r != nil && r != any(errDied) {
				panic(r)
			}
		}()
		f()
	})
	h.coroutines = append(h.coroutines, k)
	return k
}

// Do runs f immediately. If the caller is not a coroutine, f must not block; see Go.
func (h *host) Do(f func()) {
	h.running.run(false, f)
	if h.running == nil {
		h.settle()
	}
}

// Call runs f directly, because simulated dependencies yield on their own. It records the call for checkYields.
func (h *host) Call(f func()) {
	h.checkNotInCall("Call")
	h.running.run(true, f)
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
func (h *host) resume(k *coroutine) {
	before := h.running
	h.running = k
	_, alive := k.next()
	h.running = before
	if !alive {
		h.coroutines = slices.DeleteFunc(h.coroutines, func(o *coroutine) bool { return o == k })
	}
}

// settle resumes ready coroutines until none is left.
func (h *host) settle() {
	for !h.p.dead {
		i := slices.IndexFunc(h.waiting, (*coroutine).ready)
		if i < 0 {
			return
		}
		k := h.waiting[i]
		h.waiting = slices.Delete(h.waiting, i, i+1)
		h.resume(k)
	}
}

func (k *coroutine) ready() bool { return k.timedOut || k.done() || k.ctx.Err() != nil }

func (h *host) Await(ctx context.Context, timeout time.Duration, done func() bool) bool {
	h.checkNotInCall("Await")
	return h.block(ctx, timeout, done)
}

// block is Await for the simulated dependencies, which wait inside Call.
func (h *host) block(ctx context.Context, timeout time.Duration, done func() bool) bool {
	if done() {
		return true
	}
	k := h.running
	switch {
	case h.p.dead:
		panic(errDied)
	case k == nil:
		panic("simcluster: blocking call outside a coroutine")
	}
	k.ctx, k.done = ctx, done
	for at := min(add(h.Now(), timeout), deadline(ctx)); !k.ready(); {
		k.timedOut = false
		k.wait++
		if at != noTimeout {
			h.setWaitTimer(k, k.wait, at)
		}
		h.waiting = append(h.waiting, k)
		if !k.yield(struct{}{}) {
			panic(errDied)
		}
	}
	k.timedOut = false
	k.wait++ // invalidates its timer
	return done()
}

// setWaitTimer ends a wait at the given time. The timer checks the clock again, because its rate may have changed.
func (h *host) setWaitTimer(k *coroutine, wait int, at time.Duration) {
	h.p.timer(max(h.p.n.toSimTime(at), h.p.n.w.now+1), func() bool { return k.wait == wait }, func() {
		if k.timedOut = h.Now() >= at; !k.timedOut {
			h.setWaitTimer(k, wait, at)
			return
		}
		h.settle()
	})
}

// await starts an operation with begin and waits for it to call respond. It returns ctx.Err() if ctx is done first.
func (h *host) await(ctx context.Context, begin func(respond func())) error {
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
func (h *host) sleep(ctx context.Context, d time.Duration) error {
	return h.await(ctx, func(respond func()) { h.p.post(d, respond) })
}

// end terminates all coroutines when their process exits.
func (h *host) end() {
	for _, k := range slices.Clone(h.coroutines) {
		h.running = k
		k.stop()
	}
	h.running, h.coroutines, h.waiting = nil, nil, nil
}

// clockContext is a context on a node's clock. It overrides only Err, the only method that the agent uses.
type clockContext struct {
	context.Context
	host   *host
	parent *clockContext
	until  time.Duration
	ended  bool
}

func (h *host) Within(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	parent, _ := ctx.(*clockContext)
	s := &clockContext{Context: context.Background(), host: h, parent: parent, until: add(h.Now(), timeout)}
	return s, func() { h.Do(func() { s.ended = true }) }
}

func add(now, d time.Duration) time.Duration {
	if d == noTimeout {
		return noTimeout
	}
	return now + d
}

// deadline returns a context's deadline on the node's clock.
func deadline(ctx context.Context) time.Duration {
	at := noTimeout
	for s, _ := ctx.(*clockContext); s != nil; s = s.parent {
		at = min(at, s.until)
	}
	return at
}

// Err implements context.Context.
func (s *clockContext) Err() error {
	for ; s != nil; s = s.parent {
		switch {
		case s.ended:
			return context.Canceled
		case s.until <= s.host.Now():
			return context.DeadlineExceeded
		}
	}
	return nil
}
