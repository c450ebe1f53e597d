package agent

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

// Host lets a node be more than one thing at a time. All of a node's work runs under its host, one thing at a time, so
// that what a node keeps needs no lock. What takes time, a call to the store, to PostgreSQL or to another member, or
// waiting, lets the other work go on meanwhile: between two such calls nothing changes that a node did not change
// itself.
//
// In production the host is goroutines that hand one lock on; the model (package simcluster) runs the same code on its
// own event queue, where a seed decides the order of everything.
type Host interface {
	// Now is the time on this machine's clock, which counts on while the machine sleeps and which nobody can set.
	Now() time.Duration
	// Date is the wall clock.
	Date() time.Time
	// Go runs work beside the caller, as soon as that takes time.
	Go(work func())
	// Do runs work for somebody outside, and returns when it is over.
	Do(work func())
	// Call makes a call that takes time and touches nothing of the node's.
	Call(f func())
	// Await waits until done says so, which is asked again whenever other work of the node has run. It returns false
	// when limit has passed or ctx has ended before; see forever.
	Await(ctx context.Context, limit time.Duration, done func() bool) bool
	// Within returns a context that ends after limit, or with cancel; see forever.
	Within(ctx context.Context, limit time.Duration) (call context.Context, cancel context.CancelFunc)
}

// noTimeout is a limit that is none.
const noTimeout = time.Duration(math.MaxInt64)

// goroutineHost is the Host of production.
type goroutineHost struct {
	clock dcs.Clock
	// running is held by whoever runs. next is closed when that has run, for those who wait for what it may have
	// changed.
	running sync.Mutex
	next    chan struct{}
	waiting int
}

func newGoroutineHost(clock dcs.Clock) *goroutineHost {
	return &goroutineHost{clock: clock, next: make(chan struct{})}
}

func (g *goroutineHost) Now() time.Duration { return g.clock.Now() }

func (g *goroutineHost) Date() time.Time { return time.Now() }

// broadcast has those who wait look again at what they wait for, once this one rests.
func (g *goroutineHost) broadcast() {
	if g.waiting > 0 {
		close(g.next)
		g.next = make(chan struct{})
	}
}

func (g *goroutineHost) unlock() {
	g.broadcast()
	g.running.Unlock()
}

func (g *goroutineHost) Go(work func()) { go g.Do(work) }

func (g *goroutineHost) Do(work func()) {
	g.running.Lock()
	defer g.unlock()
	work()
}

func (g *goroutineHost) Call(f func()) {
	g.unlock()
	defer g.running.Lock()
	f()
}

func (g *goroutineHost) Await(ctx context.Context, limit time.Duration, done func() bool) bool {
	if done() {
		return true
	}
	var over <-chan struct{}
	if limit != noTimeout {
		t := g.clock.Timer(limit)
		defer t.Stop()
		over = t.C()
	}
	g.broadcast()
	g.waiting++
	defer func() { g.waiting-- }()
	for ended := false; !ended; {
		next := g.next
		g.running.Unlock() // looking has changed nothing, so nobody is told
		select {
		case <-next:
		case <-over:
			ended = true
		case <-ctx.Done():
			ended = true
		}
		g.running.Lock()
		if done() {
			return true
		}
	}
	return false
}

func (g *goroutineHost) Within(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	if limit == noTimeout {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, limit)
}
