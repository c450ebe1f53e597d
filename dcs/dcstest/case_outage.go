package dcstest

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

// maxReturnDelay is how long a call may take to return after its context is done, on a busy machine.
const maxReturnDelay = time.Second

// call is a method with all arguments bound except the context.
type call struct {
	name    string
	mutates bool // it changes something on the server
	do      func(ctx context.Context) error
}

// allCalls returns every method of Store and Session that takes a context. Commit puts the key k.
func allCalls(s dcs.Store, ses dcs.Session) []call {
	const key = "k"
	return []call{
		{"Read", false, func(ctx context.Context) error { _, err := s.Read(ctx); return err }},
		{"Commit", true, func(ctx context.Context) error {
			_, err := s.Commit(ctx, dcs.Txn{Then: []dcs.Op{dcs.Put(key, []byte("v"))}})
			return err
		}},
		{"Watch", false, func(ctx context.Context) error { _, err := s.Watch(ctx, key); return err }},
		{"OpenSession", true, func(ctx context.Context) error {
			_, err := s.OpenSession(ctx, s.Limits().MinTTL)
			return err
		}},
		{"Session.Renew", true, ses.Renew},
		{"Session.Close", true, ses.Close},
	}
}

// isRejection reports whether err claims that the server rejected the request.
func isRejection(err error) bool {
	return errors.Is(err, dcs.ErrConflict) || errors.Is(err, dcs.ErrSessionLost)
}

// wantCallsReturnBy makes the calls concurrently against an unresponsive server. It asserts that each returns at most
// maxReturnDelay after end, with an error that does not claim that the server rejected the request.
func (e *env) wantCallsReturnBy(ctx context.Context, end time.Time, list []call) {
	e.Helper()
	type result struct {
		err  error
		late time.Duration
	}
	results := make([]chan result, len(list))
	for i, c := range list {
		results[i] = make(chan result, 1)
		go func() {
			err := c.do(ctx)
			results[i] <- result{err, time.Since(end)}
		}()
	}
	for i, c := range list {
		select {
		case r := <-results[i]:
			e.report.recordDuration("returns after its deadline", r.late)
			switch {
			case r.late > maxReturnDelay:
				e.Errorf("%s returned %v after its context was done", c.name, r.late)
			case r.err == nil && c.name != "Watch": // a watch may be established later
				e.Errorf("%s returned no error although the server never responded", c.name)
			case isRejection(r.err):
				e.Errorf("%s returned ErrConflict or ErrSessionLost although the server never responded: %v", c.name, r.err)
			}
		case <-time.After(time.Until(end) + maxReturnDelay + e.h.CallTimeout):
			e.Errorf("%s did not return after its context was done", c.name)
		}
	}
}

// wantCallsReturnWithin calls wantCallsReturnBy with a timeout of limit.
func (e *env) wantCallsReturnWithin(limit time.Duration, s dcs.Store, ses dcs.Session) {
	e.Helper()
	end := time.Now().Add(limit)
	ctx, cancel := context.WithDeadline(e.baseContext(), end)
	defer cancel()
	e.wantCallsReturnBy(ctx, end, allCalls(s, ses))
}

// openConnected returns a client whose connection has been used, and a session.
func (e *env) openConnected() (dcs.Store, dcs.Session) {
	e.Helper()
	s := e.open()
	e.put(s, "warm", "v")
	e.read(s)
	return s, e.openLongSession(s)
}

// waitForRecovery waits until a client works again.
func (e *env) waitForRecovery(s dcs.Store) {
	e.Helper()
	e.waitForRecoveryWithin(s, e.h.RecoveryTimeout, "works again after a disturbance")
}

// waitForRecoveryWithin retries for at most limit and reports the time taken. Each attempt gets one second, or more
// with a slow store.
func (e *env) waitForRecoveryWithin(s dcs.Store, limit time.Duration, what string) {
	e.Helper()
	start, try := time.Now(), min(max(time.Second, 4*e.latency), e.h.CallTimeout)
	e.eventually(limit, "Read and Commit succeed again", func() bool {
		ctx, cancel := context.WithTimeout(e.baseContext(), try)
		defer cancel()
		_, err := s.Read(ctx)
		if err == nil {
			_, err = s.Commit(ctx, dcs.Txn{Then: []dcs.Op{dcs.Put("recovered", nil)}})
		}
		return err == nil
	})
	e.report.recordDuration(what, time.Since(start))
}

func testCallsHonorDeadlineInOutage(e *env) {
	s, ses := e.openConnected()
	unblock := e.injectFault(e.h.Block)
	for range 2 { // a client may behave differently once it has noticed the outage
		e.wantCallsReturnWithin(300*time.Millisecond, s, ses)
	}
	unblock()
	e.waitForRecovery(s)
}

func testCallsHonorCancellationInOutage(e *env) {
	s, ses := e.openConnected()
	unblock := e.injectFault(e.h.Block)
	ctx, cancel := context.WithCancel(e.baseContext())
	end := time.Now().Add(200 * time.Millisecond)
	time.AfterFunc(time.Until(end), cancel)
	e.wantCallsReturnBy(ctx, end, allCalls(s, ses))
	unblock()
	e.waitForRecovery(s)
}

// testCommitInOutageIsUnknownOrUnsent checks that a Commit without a response returns ErrUnknown. Any other error is
// allowed only if the transaction was really not applied.
func testCommitInOutageIsUnknownOrUnsent(e *env) {
	e.wantNoFalseRejections(e.h.Block, 200*time.Millisecond)
}

// wantNoFalseRejections makes all calls while no response can arrive in time, and asserts that no error claims a
// rejection by the server. It returns a client and the keys that it tried to put, in order.
func (e *env) wantNoFalseRejections(hook func(testing.TB) func(), limit time.Duration) (dcs.Store, []string) {
	e.Helper()
	s, ses := e.openConnected()
	other := e.open()
	e.read(other)
	undo := e.injectFault(hook)
	keys := []string{"lost 1", "lost 2", "lost 3", "lost 4"}
	unknown := make(map[string]bool)
	for _, key := range keys {
		unknown[key] = e.commitWithoutResponse(s, key, limit)
	}
	e.wantCallsReturnWithin(limit, s, ses)
	undo()
	e.waitForRecovery(s)
	e.waitForRecovery(other)
	e.wantFailedCommitsNotApplied(other, unknown)
	return other, keys
}

// commitWithoutResponse commits while no response can arrive, and reports whether the error was ErrUnknown.
func (e *env) commitWithoutResponse(s dcs.Store, key string, limit time.Duration) (unknown bool) {
	e.Helper()
	ctx, cancel := context.WithTimeout(e.baseContext(), limit)
	defer cancel()
	_, err := s.Commit(ctx, dcs.Txn{If: []dcs.Cond{{Key: key}}, Then: []dcs.Op{dcs.Put(key, []byte("v"))}})
	switch {
	case err == nil:
		e.Errorf("Commit of %q returned no error although the server never responded", key)
	case isRejection(err):
		e.Errorf("Commit of %q returned ErrConflict or ErrSessionLost although the server never responded: %v", key, err)
	case errors.Is(err, dcs.ErrUnknown):
		return true
	}
	return false
}

// wantFailedCommitsNotApplied asserts, over a short period, that no commit was applied whose error said otherwise.
func (e *env) wantFailedCommitsNotApplied(s dcs.Store, unknown map[string]bool) {
	e.Helper()
	for range 3 {
		snap := e.read(s)
		for key, mayExist := range unknown {
			if _, ok := snap.Item(key); ok && !mayExist {
				e.Errorf("the Commit of %q was applied, but its error is not ErrUnknown", key)
			}
		}
		sleep(50 * time.Millisecond)
	}
}

// testWatchWorksAfterOutage checks that a watch works after an outage that may have broken its stream.
func testWatchWorksAfterOutage(e *env) {
	s, _ := e.openConnected()
	other := e.open()
	ch := e.startAndVerifyWatch(s, other)
	unblock := e.injectFault(e.h.Block)
	sleep(300 * time.Millisecond)
	unblock()
	e.waitForRecovery(other)
	e.put(other, "k", "after")
	e.wantWatchedValue(s, ch, "after", e.h.RecoveryTimeout)
}

// testWatchReportsChangeMadeInOutage checks that a watch reports a change made during an outage, even if nothing
// changes afterward.
func testWatchReportsChangeMadeInOutage(e *env) {
	direct := e.openBypassingFaults()
	s, _ := e.openConnected()
	ch := e.startAndVerifyWatch(s, direct)
	unblock := e.injectFault(e.h.Block)
	sleep(300 * time.Millisecond)
	e.put(direct, "k", "during")
	sleep(300 * time.Millisecond)
	unblock()
	e.wantWatchedValue(s, ch, "during", e.h.RecoveryTimeout)
}

// testLateCommitCannotOverrideLaterWrite checks that a Commit with an unknown outcome cannot take effect after a later
// conditional write to its key, however late it arrives.
func testLateCommitCannotOverrideLaterWrite(e *env) {
	for i := range 3 {
		s, _ := e.openConnected()
		at := e.put(s, "k", "begin")
		unblock := e.injectFault(e.h.Block)
		ctx, cancel := context.WithTimeout(e.baseContext(), 200*time.Millisecond)
		_, err := s.Commit(ctx, dcs.Txn{If: atVersion("k", at), Then: []dcs.Op{dcs.Put("k", []byte("late"))}})
		cancel()
		if err == nil || isRejection(err) {
			e.Fatalf("round %d: Commit during the outage returned %v; want ErrUnknown or a connection error", i+1, err)
		}
		unblock()
		e.waitForRecovery(s)
		e.eventually(e.h.RecoveryTimeout, "a write at the version read succeeds", func() bool {
			it, _ := e.read(s).Item("k")
			_, err := e.tryCommit(s, dcs.Txn{If: atVersion("k", it.Version),
				Then: []dcs.Op{dcs.Put("k", []byte("settled"))}})
			return err == nil
		})
		for range 6 {
			e.wantValue(s, "k", "settled")
			sleep(50 * time.Millisecond)
		}
	}
}

// wantWatchedValue asserts that a client that reads only when notified, retrying failed reads, sees the value of the
// key k within limit.
func (e *env) wantWatchedValue(s dcs.Store, ch <-chan struct{}, want string, limit time.Duration) {
	e.Helper()
	for end := time.Now().Add(limit); ; {
		e.wantNotification(ch, time.Until(end), "the key was changed to "+want+", which no Read after a notification has shown")
		var snap dcs.Snapshot
		e.eventually(limit, "Read succeeds", func() bool {
			var err error
			snap, err = e.tryRead(s)
			return err == nil
		})
		if it, _ := snap.Item("k"); string(it.Value) == want {
			return
		}
	}
}

// testLostReplyIsUnknownOutcome lets the server apply every request and drops the responses.
func testLostReplyIsUnknownOutcome(e *env) {
	if s, keys := e.wantNoFalseRejections(e.h.DropReplies, 300*time.Millisecond); !e.hasKey(s, keys[0]) {
		e.Errorf("the first Commit was not applied: Harness.DropReplies must let requests through")
	}
}

// testCutOffReplyIsNotAConflict cuts the connection while a Commit waits for its response. A client that retries runs
// into its own write, and must not report that as a conflict.
func testCutOffReplyIsNotAConflict(e *env) {
	for i := range 3 {
		s, _ := e.openConnected()
		restoreReplies := e.injectFault(e.h.DropReplies)
		time.AfterFunc(200*time.Millisecond, restoreReplies)
		key := fmt.Sprintf("cut %d", i)
		ctx, cancel := context.WithTimeout(e.baseContext(), 2*time.Second)
		_, err := s.Commit(ctx, dcs.Txn{If: []dcs.Cond{{Key: key}}, Then: []dcs.Op{dcs.Put(key, []byte("v"))}})
		cancel()
		restoreReplies()
		e.waitForRecovery(s)
		switch exists := e.hasKey(s, key); {
		case exists && err != nil && !errors.Is(err, dcs.ErrUnknown):
			e.Errorf("the Commit was applied, so it must succeed or return ErrUnknown, but it returned: %v", err)
		case !exists && err == nil:
			e.Error("the Commit succeeded but was not applied")
		}
	}
}

// testRefusedConnectionIsNotARejection checks that, while connections are refused, no call claims that the server
// rejected it, and no Commit that reported a definite failure is applied.
func testRefusedConnectionIsNotARejection(e *env) {
	e.wantNoFalseRejections(e.h.Refuse, 300*time.Millisecond)
}
