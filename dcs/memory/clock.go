package memory

import (
	"math"
	"slices"
	"sync"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

// ManualClock is a dcs.Clock that starts at 0 and moves only in Advance. It is safe for concurrent use, except that
// Advance must not be called concurrently or from an AfterFunc callback.
type ManualClock struct {
	mu      sync.Mutex
	now     time.Duration
	pending []*manualTimer // ordered by due time, then by creation
}

var _ dcs.Clock = (*ManualClock)(nil)

// manualTimer is one pending call.
type manualTimer struct {
	clock *ManualClock
	dueAt time.Duration
	fire  func()
	c     chan struct{} // nil for AfterFunc
}

// NewManualClock returns a clock set to 0.
func NewManualClock() *ManualClock { return &ManualClock{} }

// Now implements dcs.Clock.
func (c *ManualClock) Now() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.now
}

// Advance moves the clock forward by d, which must not be negative. Timers that become due fire sequentially, in order,
// each with the clock set to its due time.
func (c *ManualClock) Advance(d time.Duration) {
	c.mu.Lock()
	target := c.now + max(d, 0)
	for len(c.pending) > 0 && c.pending[0].dueAt <= target {
		t := c.pending[0]
		c.pending = c.pending[1:]
		c.now = max(c.now, t.dueAt)
		c.mu.Unlock()
		t.fire()
		c.mu.Lock()
	}
	c.now = target
	c.mu.Unlock()
}

// UntilNextTimer returns how far the clock must be advanced for the next timer to fire, and whether there is one.
func (c *ManualClock) UntilNextTimer() (time.Duration, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.pending) == 0 {
		return 0, false
	}
	return max(c.pending[0].dueAt-c.now, 0), true
}

// Timer implements dcs.Clock. If d is 0 or less, the timer fires immediately.
func (c *ManualClock) Timer(d time.Duration) dcs.Timer {
	t := &manualTimer{clock: c, c: make(chan struct{}, 1)}
	t.fire = func() { t.c <- struct{}{} } // never blocks: the channel is buffered and the timer fires once
	if d <= 0 {
		t.fire()
		return t
	}
	c.schedule(t, d)
	return t
}

// AfterFunc schedules f to be called by Advance after d, even if d is 0 or less. stop cancels the call; it does not
// wait for one that has started.
func (c *ManualClock) AfterFunc(d time.Duration, f func()) (stop func()) {
	t := &manualTimer{clock: c, fire: f}
	c.schedule(t, d)
	return t.Stop
}

func (c *ManualClock) schedule(t *manualTimer, d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if t.dueAt = c.now + max(d, 0); t.dueAt < c.now {
		t.dueAt = math.MaxInt64 // the sum overflowed
	}
	i := len(c.pending)
	for i > 0 && c.pending[i-1].dueAt > t.dueAt {
		i--
	}
	c.pending = slices.Insert(c.pending, i, t)
}

// C implements dcs.Timer.
func (t *manualTimer) C() <-chan struct{} { return t.c }

// Stop implements dcs.Timer. It discards a value that was sent but not yet received.
func (t *manualTimer) Stop() {
	t.clock.mu.Lock()
	defer t.clock.mu.Unlock()
	if i := slices.Index(t.clock.pending, t); i >= 0 {
		t.clock.pending = slices.Delete(t.clock.pending, i, i+1)
	}
	select {
	case <-t.c: // never for a nil channel
	default:
	}
}
