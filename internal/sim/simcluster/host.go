package simcluster

import (
	"context"
	"errors"
	"iter"
	"math"
	"slices"
	"time"

	ha "github.com/pgregent/pgregent/internal/agent"
)

// host is the ha.Host of one agent: the production member runs on it as coroutines, one at a time. Whatever takes time
// hands control back to the world until the answer is due, so that the events of the world, and a seed, decide the
// order of everything.
type host struct {
	p       *process
	running *work
	works   []*work // all that have not ended
	waiting []*work // in the order in which they began to wait
}

var _ ha.Host = (*host)(nil)

// work is one coroutine.
type work struct {
	next  func() (struct{}, bool)
	stop  func()
	yield func(struct{}) bool

	ctx  context.Context
	done func() bool
	over bool // the limit of its wait has passed
	wait int  // how many waits there were
}

// errDied ends the coroutines of a process that is killed.
var errDied = errors.New("the process was killed")

const forever = time.Duration(math.MaxInt64)

func (h *host) Now() time.Duration { return h.p.n.clock() }

func (h *host) Date() time.Time { return wallClock(h.p.n.w.now) }

func (h *host) Go(f func()) {
	k := h.begin(f)
	h.p.post(0, func() {
		h.resume(k)
		h.settle()
	})
}

// begin makes a coroutine of f, which resume starts.
func (h *host) begin(f func()) *work {
	k := &work{}
	k.next, k.stop = iter.Pull(func(yield func(struct{}) bool) {
		k.yield = yield
		defer func() {
			if r := recover(); r != nil && r != any(errDied) {
				panic(r)
			}
		}()
		f()
	})
	h.works = append(h.works, k)
	return k
}

// Do runs f at once. Who is outside must not let it wait: see Go.
func (h *host) Do(f func()) {
	f()
	if h.running == nil {
		h.settle()
	}
}

// Call makes the call: what surrounds the member here waits by itself.
func (h *host) Call(f func()) { f() }

// resume lets a coroutine run until it waits or ends.
func (h *host) resume(k *work) {
	before := h.running
	h.running = k
	_, alive := k.next()
	h.running = before
	if !alive {
		h.works = slices.DeleteFunc(h.works, func(o *work) bool { return o == k })
	}
}

// settle lets everybody go on whose wait is over, until nobody's is.
func (h *host) settle() {
	for !h.p.dead {
		i := slices.IndexFunc(h.waiting, (*work).ready)
		if i < 0 {
			return
		}
		k := h.waiting[i]
		h.waiting = slices.Delete(h.waiting, i, i+1)
		h.resume(k)
	}
}

func (k *work) ready() bool { return k.over || k.done() || k.ctx.Err() != nil }

func (h *host) Await(ctx context.Context, limit time.Duration, done func() bool) bool {
	if done() {
		return true
	}
	k := h.running
	switch {
	case h.p.dead:
		panic(errDied)
	case k == nil:
		panic("simcluster: something waits that runs outside of a coroutine")
	}
	k.ctx, k.done = ctx, done
	for at := min(add(h.Now(), limit), deadline(ctx)); !k.ready(); {
		k.over = false
		k.wait++
		if at != forever {
			h.ring(k, k.wait, at)
		}
		h.waiting = append(h.waiting, k)
		if !k.yield(struct{}{}) {
			panic(errDied)
		}
	}
	k.over = false
	k.wait++ // its timer is void
	return done()
}

// ring ends a wait when its time has come. It looks at the clock again then, whose rate may have changed.
func (h *host) ring(k *work, wait int, at time.Duration) {
	h.p.timer(max(h.p.n.realAt(at), h.p.n.w.now+1), func() bool { return k.wait == wait }, func() {
		if k.over = h.Now() >= at; !k.over {
			h.ring(k, wait, at)
			return
		}
		h.settle()
	})
}

// await waits for an answer that begin asks for. Without one it returns when ctx ends, with its error.
func (h *host) await(ctx context.Context, begin func(answer func())) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	answered := false
	begin(func() { h.Do(func() { answered = true }) })
	if h.Await(ctx, forever, func() bool { return answered }) {
		return nil
	}
	return ctx.Err()
}

// sleep lets d pass, unless ctx ends.
func (h *host) sleep(ctx context.Context, d time.Duration) error {
	return h.await(ctx, func(answer func()) { h.p.post(d, answer) })
}

// end ends all coroutines with their process.
func (h *host) end() {
	for _, k := range slices.Clone(h.works) {
		h.running = k
		k.stop()
	}
	h.running, h.works, h.waiting = nil, nil, nil
}

// scope is a context on the clock of a node. Of its methods, Err is all that a member looks at.
type scope struct {
	context.Context
	host   *host
	parent *scope
	until  time.Duration
	ended  bool
}

func (h *host) Within(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	parent, _ := ctx.(*scope)
	s := &scope{Context: context.Background(), host: h, parent: parent, until: add(h.Now(), limit)}
	return s, func() { h.Do(func() { s.ended = true }) }
}

func add(now, d time.Duration) time.Duration {
	if d == forever {
		return forever
	}
	return now + d
}

// deadline is when a context ends at the latest, on the node's clock.
func deadline(ctx context.Context) time.Duration {
	at := forever
	for s, _ := ctx.(*scope); s != nil; s = s.parent {
		at = min(at, s.until)
	}
	return at
}

// Err implements context.Context.
func (s *scope) Err() error {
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
