package dcstest

import (
	"errors"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

func testSessionIDAndTTL(e *env) {
	s, other := e.open(), e.open()
	least := s.Limits().MinTTL
	seen := make(map[string]bool)
	for _, ttl := range []time.Duration{time.Nanosecond, time.Second, 1700 * time.Millisecond, 8 * time.Second,
		30 * time.Second} {
		for _, store := range []dcs.Store{s, other} {
			ses := e.openSession(store, ttl)
			if ttl == time.Nanosecond {
				e.report.recordDuration("keeps a session at least", ses.TTL())
			}
			if got := ses.TTL(); got < max(ttl, least) || got > max(ttl, least)+time.Second {
				e.Errorf("a session of %v has the TTL %v; want it rounded up by less than 1 s, not down (MinTTL is %v)",
					ttl, got, least)
			}
			if id := ses.ID(); id == "" || seen[id] {
				e.Errorf("the session ID %q is empty or was used before", id)
			}
			seen[ses.ID()] = true
		}
	}
}

func testBindAndUnbindSessionKeys(e *env) {
	s, other := e.open(), e.open()
	one, two := e.openLongSession(s), e.openLongSession(s)
	bound := func(key, want, why string) {
		e.Helper()
		if it, ok := e.read(other).Item(key); !ok || it.Session != want {
			e.Errorf("%s: the key %q is bound to %q (exists: %v), want %q", why, key, it.Session, ok, want)
		}
	}
	for _, key := range []string{"stays", "freed", "moved", "taken"} {
		e.putWithSession(s, key, "v", one)
		bound(key, one.ID(), "after a put with a session")
	}
	e.put(s, "freed", "v")
	bound("freed", "", "after a put without a session")
	e.putWithSession(s, "moved", "v", two)
	bound("moved", two.ID(), "after a put bound to another session")
	e.put(other, "taken", "v")
	bound("taken", "", "after another client's put without a session")
	e.putWithSession(s, "stays", "w", one)
	bound("stays", one.ID(), "after another put bound to the same session")
	e.mustCloseSession(one, "with keys that are no longer bound to it")
	e.wantAbsent(other, "stays", "its session was closed")
	bound("freed", "", "after its former session was closed")
	bound("taken", "", "after its former session was closed")
	bound("moved", two.ID(), "after its former session was closed")
}

func testSessionCloseDeletesKeys(e *env) {
	s, other := e.open(), e.open()
	ses := e.openLongSession(s)
	for _, key := range []string{"a", "members/b", "z"} {
		e.putWithSession(s, key, "v", ses)
	}
	e.put(s, "permanent", "v")
	e.mustCloseSession(ses, "with its keys")
	if items := e.read(other).Items; len(items) != 1 || items[0].Key != "permanent" {
		e.Errorf("right after Close another client reads %d keys, want only the permanent one: %+v", len(items), items)
	}
	e.mustCloseSession(ses, "for the second time")
	e.wantSessionGone(s, ses, "after Close")
}

// wantSessionGone asserts that every use of an expired or closed session is rejected and recreates nothing.
func (e *env) wantSessionGone(s dcs.Store, ses dcs.Session, when string) {
	e.Helper()
	before := len(e.read(s).Items)
	e.wantErrorIs("Renew "+when, e.renew(ses), dcs.ErrSessionLost)
	e.wantCommitError(s, dcs.Txn{Then: []dcs.Op{dcs.PutSession("too late", nil, ses.ID())}}, dcs.ErrSessionLost,
		"a put bound to the session "+when)
	e.wantErrorIs("the second Renew "+when, e.renew(ses), dcs.ErrSessionLost)
	if after := e.read(s).Items; len(after) != before {
		e.Errorf("%s there were %d keys; after a rejected Renew and a rejected put there are %d: %+v", when, before, len(after), after)
	}
}

func testSessionSurvivesStoreClose(e *env) {
	s, other := e.open(), e.open()
	ses := e.openLongSession(s)
	e.putWithSession(s, "k", "v", ses)
	if err := s.Close(); err != nil {
		e.Errorf("Close of the store: %v", err)
	}
	for range 5 {
		e.wantValue(other, "k", "v")
		sleep(10 * time.Millisecond)
	}
}

func testRenewKeepsSessionAlive(e *env) {
	s := e.open()
	ses := e.openSession(s, e.shortTTL(s))
	e.putWithSession(s, "k", "v", ses)
	for end := e.elapsed() + 2*ses.TTL() + s.Limits().MaxExpiryDelay; e.elapsed() < end; {
		e.advanceClock(ses.TTL() / 4)
		e.mustRenew(ses, "every quarter of its TTL")
	}
	e.wantValue(s, "k", "v")
}

// testSessionExpiresOnTime renews a session once and waits for it to expire. The client keeps making other calls, which
// must not keep the session alive, or an agent whose HA loop hangs would keep its keys (hazard A2).
func testSessionExpiresOnTime(e *env) {
	s, other := e.open(), e.open()
	ses := e.openSession(s, e.shortTTL(s))
	e.putWithSession(s, "k", "v", ses)
	e.advanceClock(ses.TTL() / 2)
	sent := e.elapsed()
	e.mustRenew(ses, "once")
	e.report.recordDuration("ends a session after its ttl, at the latest", e.wantExpiry(other, ses, sent, func() {
		e.put(s, "busy", "v")
	}))
	e.wantAbsent(s, "k", "its session expired, as another client saw")
	e.wantSessionGone(s, ses, "after expiry")
	e.mustCloseSession(ses, "after expiry")
	e.wantAbsent(s, "k", "its session has expired, so it must not be recreated")
}

// wantExpiry waits for the session of the key k to expire, calling whileWaiting repeatedly. sent is when the session's
// last Renew was sent; that call must have just returned. The session must expire no earlier than its TTL after sent,
// and no later than its TTL plus Limits.MaxExpiryDelay from now. wantExpiry returns the delay beyond the TTL.
func (e *env) wantExpiry(s dcs.Store, ses dcs.Session, sent time.Duration, whileWaiting func()) (late time.Duration) {
	e.Helper()
	respondedAt := e.elapsed()
	earliest, latest := sent+ses.TTL(), respondedAt+ses.TTL()+s.Limits().MaxExpiryDelay
	for {
		begun := e.elapsed()
		whileWaiting()
		if !e.hasKey(s, "k") {
			if late = e.elapsed() - earliest; late < 0 {
				e.Errorf("the session expired %v before the end of its TTL of %v", -late, ses.TTL())
			}
			return late
		}
		if begun > latest {
			e.Fatalf("the session still exists %v after its last renewal; its TTL is %v and Limits.MaxExpiryDelay is %v",
				begun-respondedAt, ses.TTL(),
				s.Limits().MaxExpiryDelay)
		}
		e.advanceClock(expiryPollInterval(e.elapsed(), earliest, latest, ses.TTL()))
	}
}

// expiryPollInterval returns how long to wait before checking again whether a session has expired. The checks land
// exactly on the earliest and the latest allowed time, which a manual clock would otherwise skip.
func expiryPollInterval(now, earliest, latest, ttl time.Duration) time.Duration {
	step := ttl / 20
	for _, mark := range []time.Duration{earliest - time.Millisecond, earliest, latest, latest + time.Nanosecond} {
		if now < mark && mark-now < step {
			return mark - now
		}
	}
	return step
}

// testExpiredSessionIsNotRevived lets several sessions expire together and checks that the keys of a live one remain.
func testExpiredSessionIsNotRevived(e *env) {
	s := e.open()
	liveSession := e.openLongSession(s)
	e.putWithSession(s, "living", "v", liveSession)
	var ended []dcs.Session
	for i := range 3 {
		ses := e.openSession(s, e.shortTTL(s))
		e.putWithSession(s, fmt.Sprintf("ended %d", i), "v", ses)
		ended = append(ended, ses)
	}
	for end := e.elapsed() + ended[2].TTL() + s.Limits().MaxExpiryDelay + time.Millisecond; e.elapsed() < end; {
		e.advanceClock(min(ended[2].TTL()/4, max(end-e.elapsed(), time.Millisecond)))
		e.mustRenew(liveSession, "while other sessions expire")
	}
	if items := e.read(s).Items; len(items) != 1 || items[0].Key != "living" {
		e.Errorf("want only the key of the live session, got %+v", items)
	}
	for _, ses := range ended {
		e.wantSessionGone(s, ses, "after expiry")
	}
	e.putWithSession(s, "living", "w", liveSession)
	if err := e.renew(liveSession); errors.Is(err, dcs.ErrSessionLost) {
		e.Errorf("a session that was renewed in time was lost: %v", err)
	}
}
