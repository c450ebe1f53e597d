package dcstest

import (
	"time"

	"github.com/pgregent/pgregent/dcs"
)

func testServerRestartKeepsDataAndSessions(e *env) {
	s := e.open()
	// The session cannot be renewed during the restart, and a JVM on a busy machine can take a minute to start.
	ttl := max(2*time.Minute, 60*e.writeLatency(s))
	if limit := s.Limits().MaxTTL; limit > 0 {
		ttl = min(ttl, limit)
	}
	ses := e.openSession(s, ttl)
	seen := []dcs.Version{e.put(s, "k", "1"), e.put(s, "k", "2")}
	e.putWithSession(s, "bound", "v", ses)
	before := e.read(s)
	e.h.Restart(e.TB)
	e.waitForRecoveryWithin(s, e.h.RecoveryTimeout, "works again after a restart")
	after := e.read(s)
	for _, key := range []string{"k", "bound"} {
		was, _ := before.Item(key)
		is, _ := after.Item(key)
		if string(is.Value) != string(was.Value) || is.Version != was.Version || is.Session != was.Session {
			e.Errorf("%q was %+v before the restart and is %+v after it", key, was, is)
		}
	}
	e.eventually(e.h.RecoveryTimeout, "Renew succeeds after the restart", func() bool { return e.renew(ses) == nil })
	e.wantValue(s, "bound", "v")
	e.remove(s, "k")
	now := e.put(s, "k", "2")
	for _, version := range seen {
		if now == version {
			e.Errorf("version %d was reused after the restart", version)
		}
		e.wantCommitError(s, dcs.Txn{If: atVersion("k", version)}, dcs.ErrConflict,
			"a condition on a version from before the restart")
	}
}

// testWatchSurvivesServerRestart checks that a watch survives a server restart that silently breaks its stream.
func testWatchSurvivesServerRestart(e *env) {
	restart := func() { e.h.Restart(e.TB) }
	e.wantNotificationAfterEachFault(restart, restart)
}

// testUnrenewedSessionExpiresAfterRestart checks that a restart gives a session at most one more TTL.
func testUnrenewedSessionExpiresAfterRestart(e *env) {
	s := e.open()
	ses := e.openSession(s, e.shortTTL(s))
	e.putWithSession(s, "k", "v", ses)
	e.h.Restart(e.TB)
	e.waitForRecovery(s)
	e.eventually(e.advancePastExpiry(s, ses), "a session that was not renewed has expired", func() bool {
		snap, err := e.tryRead(s)
		_, exists := snap.Item("k")
		return err == nil && !exists
	})
	e.wantSessionGone(s, ses, "after expiry")
}
