package dcstest

import (
	"bytes"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

// testSlowResponsesSucceed checks that a client has no internal timeout shorter than the caller's.
func testSlowResponsesSucceed(e *env) {
	s, ses := e.openConnected()
	ch := e.watch(e.watchContext(), s, "k")
	e.drainNotifications(ch)
	undo := e.injectFault(e.networkFaultHook(faultSlow))
	at := e.put(s, "k", "v")
	e.wantNotification(ch, e.h.CallTimeout, "a put, with slow responses")
	e.wantValue(s, "k", "v")
	e.wantCommitError(s, dcs.Txn{If: atVersion("k", at+1<<40), Then: []dcs.Op{dcs.Put("k", []byte("w"))}}, dcs.ErrConflict,
		"a condition that fails, with slow responses")
	e.mustRenew(ses, "with slow responses")
	e.putWithSession(s, "bound", "v", e.openLongSession(s))
	e.mustCloseSession(ses, "with slow responses")
	undo()
	e.wantValue(s, "k", "v")
}

// testLateResponseIsUnknownOutcome lets the deadline expire while the response is in flight.
func testLateResponseIsUnknownOutcome(e *env) {
	e.wantNoFalseRejections(e.networkFaultHook(faultSlow), slowResponseDelay/2)
}

// testLargeValuesAtLowBandwidth limits the bandwidth so that 100 kB take half a second.
func testLargeValuesAtLowBandwidth(e *env) {
	s, _ := e.openConnected()
	undo := e.injectFault(e.networkFaultHook(faultLowBandwidth))
	value := bytes.Repeat([]byte("v"), 100_000)
	e.commit(s, dcs.Txn{Then: []dcs.Op{dcs.Put("k", value)}})
	it, ok := e.read(s).Item("k")
	if !ok || !bytes.Equal(it.Value, value) {
		e.Errorf("wrote %d bytes over a slow link, read %d (exists: %v)", len(value), len(it.Value), ok)
	}
	undo()
}

// testLostRequestIsNotARejection drops requests only. Messages from the server still arrive, so the connection looks
// healthy.
func testLostRequestIsNotARejection(e *env) {
	e.wantNoFalseRejections(e.networkFaultHook(faultRequestLoss), 300*time.Millisecond)
}

// testStalledConnectionIsReplaced drops all traffic on open connections without closing them. New connections work.
func testStalledConnectionIsReplaced(e *env) {
	e.wantReconnect(faultStalled, e.h.StallTimeout, "replaces a stalled connection")
}

func testHalfClosedConnectionIsReplaced(e *env) {
	e.wantReconnect(faultHalfClosed, e.h.RecoveryTimeout, "replaces a half-closed connection")
}

// wantReconnect asserts that calls and watches recover during a fault that affects only existing connections.
func (e *env) wantReconnect(fault networkFault, limit time.Duration, what string) {
	e.Helper()
	direct := e.openBypassingFaults()
	s, _ := e.openConnected()
	ses := e.openSession(s, max(2*limit, s.Limits().MinTTL))
	e.putWithSession(s, "bound", "v", ses)
	ch := e.startAndVerifyWatch(s, direct)
	undo := e.injectFault(e.networkFaultHook(fault))
	start := time.Now()
	e.put(direct, "k", "after")
	e.waitForRecoveryWithin(s, limit, what)
	e.eventually(limit, "Renew succeeds again", func() bool { return e.renew(ses) == nil })
	e.wantValue(direct, "bound", "v")
	e.wantWatchedValue(s, ch, "after", max(limit-time.Since(start), e.h.CallTimeout))
	e.report.recordDuration(what+", watches included", time.Since(start))
	undo()
	e.waitForRecovery(s)
}
