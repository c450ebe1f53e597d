package dcstest

import (
	"github.com/pgregent/pgregent/dcs"
)

func testCallsSurviveDCSLeaderLoss(e *env) {
	s := e.open()
	e.writeLatency(s) // measure while all servers are up
	old := e.put(s, "k", "1")
	at := e.put(s, "k", "2")
	restore := e.injectFault(e.h.LoseLeader)
	e.waitForRecoveryWithin(s, e.h.RecoveryTimeout, "works again without the servers' leader")
	if it, _ := e.read(s).Item("k"); string(it.Value) != "2" || it.Version != at {
		e.Errorf("the key was written as 2 at version %d, but after the leader change it is %+v", at, it)
	}
	e.wantCommitError(s, dcs.Txn{If: atVersion("k", old)}, dcs.ErrConflict,
		"after the loss of the DCS leader, a condition on an old version")
	if now := e.put(s, "k", "2"); now == at || now == old {
		e.Errorf("version %d was reused by the new leader", now)
	}
	restore()
	e.waitForRecovery(s)
	e.wantValue(s, "k", "2")
}

// testSessionsSurviveDCSLeaderLoss checks that a change of the DCS leader may extend a session but never shortens it.
func testSessionsSurviveDCSLeaderLoss(e *env) {
	s := e.open()
	long, short := e.openLongSession(s), e.openSession(s, e.shortTTL(s))
	e.putWithSession(s, "lasting", "v", long)
	e.putWithSession(s, "short", "v", short)
	sent := e.elapsed()
	e.mustRenew(short, "before the leader is lost")
	restore := e.injectFault(e.h.LoseLeader)
	for {
		snap, err := e.tryRead(s)
		done := e.elapsed()
		if done >= sent+short.TTL() {
			break
		}
		if _, exists := snap.Item("short"); err == nil && !exists {
			e.Errorf("a leader change expired a session %v after Renew; its TTL is %v", done-sent, short.TTL())
			break
		}
		e.advanceClock(short.TTL() / 20)
	}
	e.eventually(e.h.RecoveryTimeout, "Renew succeeds under the new leader", func() bool {
		return e.renew(long) == nil
	})
	e.wantValue(s, "lasting", "v")
	restore()
	e.waitForRecovery(s)
	e.mustRenew(long, "after the former leader rejoined")
	e.wantValue(s, "lasting", "v")
}

func testWatchSurvivesDCSLeaderLoss(e *env) {
	var restore func()
	e.wantNotificationAfterEachFault(func() { restore = e.injectFault(e.h.LoseLeader) }, func() { restore() })
}
