package dcstest

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

// watch sets up a watch that lasts until ctx is done, or fails the case.
func (e *env) watch(ctx context.Context, s dcs.Store, keys ...string) <-chan struct{} {
	e.Helper()
	ch, err := s.Watch(ctx, keys...)
	if err != nil {
		e.Fatalf("Watch(%q): %v", keys, err)
	}
	return ch
}

// watchContext returns a context that is canceled when the case finishes.
func (e *env) watchContext() context.Context {
	ctx, cancel := context.WithCancel(e.baseContext())
	e.Cleanup(cancel)
	return ctx
}

// drainNotifications receives notifications until none has arrived for a while, and returns their number.
func (e *env) drainNotifications(chans ...<-chan struct{}) (n int) {
	e.Helper()
	for idle := time.Now(); time.Since(idle) < 100*time.Millisecond; sleep(2 * time.Millisecond) {
		for _, ch := range chans {
			select {
			case _, ok := <-ch:
				if !ok {
					e.Fatal("the watch channel was closed before its context was done")
				}
				n++
				idle = time.Now()
			default:
			}
		}
	}
	return n
}

// wantNotification asserts that a watch sends a notification within limit.
func (e *env) wantNotification(ch <-chan struct{}, limit time.Duration, why string) {
	e.Helper()
	select {
	case _, ok := <-ch:
		if !ok {
			e.Fatalf("the channel of a watch was closed before its context was done (waiting for: %s)", why)
		}
	case <-time.After(limit):
		e.Fatalf("a watch sent no notification within %v of this change: %s", limit, why)
	}
}

// startAndVerifyWatch starts a watch of s on the key k, and checks that it reports a put by writer. It returns the
// watch's channel, with no notification pending.
func (e *env) startAndVerifyWatch(s, writer dcs.Store) <-chan struct{} {
	e.Helper()
	ch := e.watch(e.watchContext(), s, "k")
	e.put(writer, "k", "before")
	e.wantNotification(ch, e.h.CallTimeout, "a put before any fault")
	e.drainNotifications(ch)
	return ch
}

// wantNotificationAfterEachFault asserts that watches report another client's changes before and after each injected
// fault.
func (e *env) wantNotificationAfterEachFault(disturbances ...func()) {
	e.Helper()
	s, other := e.open(), e.open()
	ctx := e.watchContext()
	all, one := e.watch(ctx, s), e.watch(ctx, s, "k")
	for i, disturb := range append([]func(){func() {}}, disturbances...) {
		disturb()
		value := fmt.Sprintf("after %d faults", i)
		e.eventually(e.h.RecoveryTimeout, "a put succeeds "+value, func() bool {
			return e.tryPut(other, "k", value) == nil
		})
		start := time.Now()
		e.wantWatchedValue(s, all, value, e.h.RecoveryTimeout)
		e.wantWatchedValue(s, one, value, e.h.RecoveryTimeout)
		e.report.recordDuration("wakes a watch after the loss of a server", time.Since(start))
	}
}

func testWatchNotifiesOfEveryChange(e *env) {
	s, other := e.open(), e.open()
	ses := e.openLongSession(other)
	e.put(s, "there", "v")
	ctx := e.watchContext()
	watches := map[string]<-chan struct{}{
		"all keys":  e.watch(ctx, s),
		"one key":   e.watch(ctx, s, "k"),
		"some keys": e.watch(ctx, s, "never", "k", "there"),
	}
	for _, step := range []struct {
		what string
		do   func()
	}{
		{"a put that creates the key", func() { e.put(other, "k", "v") }},
		{"a put of another value", func() { e.put(other, "k", "w") }},
		{"a put of the same value", func() { e.put(other, "k", "w") }},
		{"a put by the same client", func() { e.put(s, "k", "x") }},
		{"a delete", func() { e.remove(other, "k") }},
		{"a put with a session", func() { e.putWithSession(other, "k", "v", ses) }},
		{"the Close of the key's session", func() { _ = e.closeSession(ses) }},
		{"a put in a transaction with other keys", func() {
			e.commit(other, dcs.Txn{If: []dcs.Cond{{Key: "k"}},
				Then: []dcs.Op{dcs.Put("a", nil), dcs.Put("k", nil), dcs.Put("z", nil)}})
		}},
	} {
		e.drainNotifications(slices.Collect(maps.Values(watches))...)
		step.do()
		for name, ch := range watches {
			e.wantNotification(ch, e.h.CallTimeout, step.what+", watching "+name)
		}
	}
}

func testWatchNotifiesOfSessionExpiry(e *env) {
	s, other := e.open(), e.open()
	ses := e.openSession(other, e.shortTTL(other))
	e.putWithSession(other, "k", "v", ses)
	ctx := e.watchContext()
	all, one := e.watch(ctx, s), e.watch(ctx, s, "k")
	e.drainNotifications(all, one)
	limit := e.advancePastExpiry(s, ses)
	e.wantNotification(all, limit, "the key's session expired, watching all keys")
	e.wantNotification(one, limit, "the key's session expired, watching the key")
	// Spurious notifications are allowed, so read until the key is gone.
	e.eventually(e.h.CallTimeout+s.Limits().MaxExpiryDelay, "the key is deleted", func() bool { return !e.hasKey(s, "k") })
}

// testWatchNotifiesOfItsOwnKeys checks that several watches on one Store each report their own keys.
func testWatchNotifiesOfItsOwnKeys(e *env) {
	s := e.open()
	ctx, end := context.WithCancel(e.baseContext())
	defer end()
	chans := make([]<-chan struct{}, 4)
	for i := range chans {
		chans[i] = e.watch(ctx, s, fmt.Sprintf("k%d", i))
	}
	short, cancel := context.WithCancel(ctx)
	gone := e.watch(short, s, "k0")
	cancel()
	e.wantClosed(gone)
	for i, ch := range chans {
		e.drainNotifications(ch)
		e.put(s, fmt.Sprintf("k%d", i), "v")
		e.wantNotification(ch, e.h.CallTimeout, "a put of its key, after another watch ended")
	}
}

// testWatchCoalescesNotifications makes many changes while nothing receives. That must block no call, queue few
// notifications, and leave the watch working.
func testWatchCoalescesNotifications(e *env) {
	s, other := e.open(), e.open()
	ch := e.watch(e.watchContext(), s)
	const changes = 60
	for i := range changes {
		e.put(other, "k", fmt.Sprint(i))
	}
	sleep(100 * time.Millisecond)
	if n := e.drainNotifications(ch); n == 0 || n > changes/4 {
		e.Errorf("%d consecutive changes left %d notifications; want few, but at least one", changes, n)
	}
	e.put(other, "k", "once more")
	e.wantNotification(ch, e.h.CallTimeout, "a put after many unread notifications")
}

// testWatchNeverMissesLastChange checks that a client that reads only when notified sees the last change.
func testWatchNeverMissesLastChange(e *env) {
	s, other := e.open(), e.open()
	ch := e.watch(e.watchContext(), s, "k")
	for round := range 25 {
		want := fmt.Sprint("round ", round)
		e.put(other, "k", want)
		e.wantWatchedValue(s, ch, want, e.h.CallTimeout)
	}
}

// wantClosed asserts that the channel is closed soon.
func (e *env) wantClosed(ch <-chan struct{}) {
	e.Helper()
	for end := time.After(e.h.CallTimeout); ; {
		select {
		case _, ok := <-ch:
			if !ok {
				return
			}
		case <-end:
			e.Errorf("the channel of a watch is still open %v after its context ended", e.h.CallTimeout)
			return
		}
	}
}

func testWatchClosesOnlyWithItsContext(e *env) {
	s, other := e.open(), e.open()
	ctx, cancel := context.WithCancel(e.baseContext())
	defer cancel()
	idle, busy := e.watch(ctx, s, "k"), e.watch(ctx, s)
	e.put(other, "k", "v")
	e.drainNotifications(idle, busy)
	e.put(other, "k", "w") // still in the channel when the context is canceled
	cancel()
	e.wantClosed(idle)
	e.wantClosed(busy)
	deadline, cancel := context.WithTimeout(e.baseContext(), 50*time.Millisecond)
	defer cancel()
	if ch, err := s.Watch(deadline, "k"); err == nil {
		<-deadline.Done()
		e.wantClosed(ch)
	}
	again := e.watch(e.watchContext(), s)
	e.put(other, "k", "x")
	e.wantNotification(again, e.h.CallTimeout, "a put, on a watch that was set up after others ended")
}
