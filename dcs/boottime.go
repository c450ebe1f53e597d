package dcs

import (
	"sync"
	"time"
)

// ProcessClock returns a Clock based on package time: Go's monotonic clock, or the fake clock inside a testing/synctest
// bubble. Now counts from this call, so two ProcessClocks disagree; create one and share it.
//
// On Linux the monotonic clock stops while the machine is suspended, so it must not be used for a lease. Use it for
// tests, for measurements, and on systems without a better clock.
func ProcessClock() Clock { return processClock{start: time.Now()} }

type processClock struct{ start time.Time }

var _ Clock = processClock{}

func (c processClock) Now() time.Duration { return time.Since(c.start) }

func (c processClock) Timer(d time.Duration) Timer {
	f := newOneShotTimer()
	t := time.AfterFunc(d, f.fire)
	f.release = func() { t.Stop() }
	return f
}

// oneShotTimer is the clock-independent part of a Timer: it sends one value, and none after Stop.
type oneShotTimer struct {
	c       chan struct{}
	release func() // frees the underlying timer; idempotent; set before the Timer is returned

	mu   sync.Mutex
	done bool // fired or stopped
}

var _ Timer = (*oneShotTimer)(nil)

func newOneShotTimer() *oneShotTimer { return &oneShotTimer{c: make(chan struct{}, 1)} }

func (f *oneShotTimer) C() <-chan struct{} { return f.c }

// Stop also discards a value that was sent but not yet received, like time.Timer.
func (f *oneShotTimer) Stop() {
	f.mu.Lock()
	f.done = true
	select {
	case <-f.c:
	default:
	}
	f.mu.Unlock()
	f.release()
}

func (f *oneShotTimer) fire() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.done {
		return
	}
	f.done = true
	f.c <- struct{}{} // never blocks: the channel is buffered and this is the only send
}
