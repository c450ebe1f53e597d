package dcstest

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

func testCloseIsIdempotent(e *env) {
	s := e.open()
	ses := e.openLongSession(s)
	e.put(s, "k", "v")
	for _, which := range []string{"first", "second"} {
		if err := s.Close(); err != nil {
			e.Errorf("the %s call of Store.Close failed: %v", which, err)
		}
	}
	ctx, cancel := e.callContext()
	defer cancel()
	for _, c := range allCalls(s, ses) {
		switch err := c.do(ctx); c.name {
		case "Read", "Commit", "Watch", "OpenSession":
			e.wantErrorIs(c.name+" after Close", err, dcs.ErrClosed)
		default: // a session may have its own connection, but must not report a rejection
			if isRejection(err) {
				e.Errorf("%s after Store.Close returned ErrConflict or ErrSessionLost: %v", c.name, err)
			}
		}
	}
	if got := s.Limits(); got.MinTTL < 0 {
		e.Errorf("Limits has a negative MinTTL after Close: %+v", got)
	}
}

func testCloseDoesNotAffectOtherStores(e *env) {
	s, other := e.open(), e.open()
	ch := e.watch(e.watchContext(), other, "k")
	ses := e.openLongSession(other)
	if err := s.Close(); err != nil {
		e.Fatalf("Close: %v", err)
	}
	e.putWithSession(other, "k", "v", ses)
	e.wantNotification(ch, e.h.CallTimeout, "a put, after another client was closed")
	e.mustRenew(ses, "after another client was closed")
}

// exerciseClient exercises every method of a new client and closes it. One watch is canceled before Close and one after.
func (e *env) exerciseClient() {
	e.Helper()
	s := e.h.Open(e.TB, e.prefix)
	early, endEarly := context.WithCancel(e.baseContext())
	late, endLate := context.WithCancel(e.baseContext())
	defer endEarly()
	defer endLate()
	first, second := e.watch(early, s), e.watch(late, s, "k")
	ctx, cancel := e.callContext()
	defer cancel()
	ses, err := s.OpenSession(ctx, max(30*time.Second, s.Limits().MinTTL))
	if err != nil {
		e.Fatalf("OpenSession: %v", err)
	}
	e.putWithSession(s, "k", "v", ses)
	e.mustRenew(ses, "at once")
	e.read(s)
	e.mustCloseSession(ses, "at once")
	endEarly()
	e.wantClosed(first)
	if err := s.Close(); err != nil {
		e.Errorf("Close: %v", err)
	}
	endLate()
	e.wantClosed(second)
}

func testCloseLeaksNoGoroutines(e *env) {
	e.exerciseClient() // start any one-time background goroutines
	before := e.storeGoroutines()
	for range 3 {
		e.exerciseClient()
	}
	e.wantNoNewGoroutines(before)
}

// testCloseAfterOutageLeaksNoGoroutines checks for leaks after abandoned calls and a Close while the server does not
// respond.
func testCloseAfterOutageLeaksNoGoroutines(e *env) {
	e.exerciseClient()
	before := e.storeGoroutines()
	s := e.h.Open(e.TB, e.prefix)
	e.put(s, "k", "v")
	ctx, cancel := e.callContext()
	ses, err := s.OpenSession(ctx, max(30*time.Second, s.Limits().MinTTL))
	if err != nil {
		e.Fatalf("OpenSession: %v", err)
	}
	cancel()
	unblock := e.injectFault(e.h.Block)
	e.wantCallsReturnWithin(200*time.Millisecond, s, ses)
	closed := make(chan error, 1)
	go func() { closed <- s.Close() }()
	select {
	case err := <-closed:
		if err != nil {
			e.Logf("Close during the outage: %v", err)
		}
	case <-time.After(e.h.CallTimeout):
		e.Errorf("Close did not return within %v during the outage", e.h.CallTimeout)
	}
	unblock()
	e.wantNoNewGoroutines(before)
}

// testCloseLeaksNoConnections checks that a closed client leaves no connection open.
func testCloseLeaksNoConnections(e *env) {
	none := func() bool { return e.h.Connections() == 0 }
	e.eventually(e.h.CallTimeout, "the connections of earlier cases are closed", none)
	e.exerciseClient()
	e.eventually(e.h.CallTimeout, "the connections of a closed client are closed", none)
}
