package dcstest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

// testSessionExpiresAfterClientLoss checks that the keys of a client that disappears remain until its session expires.
func testSessionExpiresAfterClientLoss(e *env) {
	s, other := e.open(), e.open()
	sent := e.elapsed()
	ses := e.openSession(s, e.shortTTL(s))
	e.putWithSession(s, "k", "v", ses)
	if err := s.Close(); err != nil {
		e.Errorf("Close of the store: %v", err)
	}
	e.wantExpiry(other, ses, sent, func() {})
}

// testSessionSurvivesLoad checks that renewals succeed in time while this client and others load the server.
func testSessionSurvivesLoad(e *env) {
	stores := e.openMany(3)
	s := stores[0]
	ses := e.openSession(s, e.shortTTL(s))
	e.putWithSession(s, "k", "v", ses)
	done := make(chan struct{})
	e.concurrently(len(stores)+1, func(i int) error {
		if i < len(stores) {
			return e.generateLoad(stores[i], fmt.Sprintf("busy %d", i), done)
		}
		defer close(done)
		for end := e.elapsed() + 2*ses.TTL() + s.Limits().MaxExpiryDelay; e.elapsed() < end; {
			e.advanceClock(ses.TTL() / 4)
			sleep(time.Millisecond) // with a manual clock, let the other goroutines run
			if err := e.renew(ses); err != nil {
				return fmt.Errorf("under load, Renew every quarter of the TTL of %v: %w", ses.TTL(), err)
			}
		}
		snap, err := e.tryRead(s) // read now: the load may outlast the session
		if _, exists := snap.Item("k"); err == nil && !exists {
			err = errors.New("under load, the store expired a session that was renewed every quarter of its TTL")
		}
		return err
	})
}

// generateLoad writes and reads continuously until done is closed and it has made 100 rounds or used up
// Harness.RaceDuration.
func (e *env) generateLoad(s dcs.Store, key string, done <-chan struct{}) error {
	end := time.Now().Add(e.h.RaceDuration)
	for n := 0; ; n++ {
		select {
		case <-done:
			if n >= 100 || time.Now().After(end) {
				return nil
			}
		default:
		}
		if err := e.tryPut(s, key, fmt.Sprint(n)); err != nil {
			return fmt.Errorf("Commit %d of a busy client: %w", n, err)
		}
		if _, err := e.tryRead(s); err != nil {
			return fmt.Errorf("Read %d of a busy client: %w", n, err)
		}
	}
}

// testManySessionsAreIndependent checks that closing one of many sessions deletes only its own key.
func testManySessionsAreIndependent(e *env) {
	s, other := e.open(), e.open()
	sessions := make([]dcs.Session, e.h.Sessions)
	key := func(i int) string { return fmt.Sprintf("members/%05d", i) }
	// The first session must last until all are open, which can take more than a minute on a busy machine.
	ttl := max(2*time.Minute, s.Limits().MinTTL)
	ttl = min(ttl, cmp.Or(s.Limits().MaxTTL, ttl))
	e.forEachSessionIndex(len(sessions), func(i int) (err error) {
		ctx, cancel := e.callContext()
		defer cancel()
		if sessions[i], err = s.OpenSession(ctx, ttl); err != nil {
			return err
		}
		_, err = e.tryCommit(s, dcs.Txn{Then: []dcs.Op{dcs.PutSession(key(i), nil, sessions[i].ID())}})
		return err
	})
	e.forEachSessionIndex(len(sessions), func(i int) error { return e.renew(sessions[i]) })
	e.forEachSessionIndex(len(sessions)/2, func(i int) error { return e.closeSession(sessions[2*i+1]) })
	snap := e.read(other)
	if want := (len(sessions) + 1) / 2; len(snap.Items) != want {
		e.Errorf("half of %d sessions were closed; there are %d keys, want %d", len(sessions), len(snap.Items),
			want)
	}
	for i := 0; i < len(sessions); i += 2 {
		if it, ok := snap.Item(key(i)); !ok || it.Session != sessions[i].ID() {
			e.Fatalf("the key of session %d is bound to %q (exists: %v), want %q", i+1, it.Session, ok, sessions[i].ID())
		}
	}
	e.forEachSessionIndex(len(sessions), func(i int) error { return e.closeSession(sessions[i]) })
	if left := e.read(other).Items; len(left) != 0 {
		e.Errorf("%d keys remain after all sessions were closed", len(left))
	}
}

// forEachSessionIndex calls f for n sessions, a few at a time.
func (e *env) forEachSessionIndex(n int, f func(i int) error) {
	e.Helper()
	const workers = 8
	e.concurrently(workers, func(w int) error {
		for i := w; i < n; i += workers {
			if err := f(i); err != nil {
				return fmt.Errorf("session %d of %d: %w", i+1, n, err)
			}
		}
		return nil
	})
}

// testSessionSurvivesShortOutage checks that a renewal that times out does not end the session before its TTL.
func testSessionSurvivesShortOutage(e *env) {
	s, _ := e.openConnected()
	ses := e.openLongSession(s)
	e.putWithSession(s, "k", "v", ses)
	unblock := e.injectFault(e.h.Block)
	for range 3 {
		ctx, cancel := context.WithTimeout(e.baseContext(), 200*time.Millisecond)
		if err := ses.Renew(ctx); err == nil || isRejection(err) {
			e.Errorf("Renew during the outage: %v; want an error other than ErrConflict and ErrSessionLost", err)
		}
		cancel()
	}
	unblock()
	e.waitForRecovery(s)
	e.eventually(e.h.RecoveryTimeout, "Renew succeeds after the outage", func() bool { return e.renew(ses) == nil })
	if it, ok := e.read(s).Item("k"); !ok || it.Session != ses.ID() {
		e.Errorf("after an outage shorter than the TTL the key is bound to %q (exists: %v)", it.Session, ok)
	}
}

// testSessionExpiresInLongOutage checks that a client that was partitioned for too long finds its session lost. The
// session and its keys must not be recreated.
func testSessionExpiresInLongOutage(e *env) {
	direct := e.openBypassingFaults()
	s, _ := e.openConnected()
	ses := e.openSession(s, e.shortTTL(s))
	e.putWithSession(s, "k", "v", ses)
	unblock := e.injectFault(e.h.Block)
	e.eventually(e.advancePastExpiry(s, ses), "the session of a disconnected client expires", func() bool {
		return !e.hasKey(direct, "k")
	})
	unblock()
	e.waitForRecovery(s)
	e.wantSessionGone(s, ses, "after an outage longer than the TTL")
	e.wantAbsent(direct, "k", "its session has expired, so it must not be recreated")
}
