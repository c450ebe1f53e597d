package dcstest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

// env is the environment of one case.
type env struct {
	testing.TB
	h             Harness
	prefix        string
	startedAt     time.Time
	clockAdvanced time.Duration // total passed to Harness.Advance
	latency       time.Duration // duration of one write; 0 until writeLatency has measured it
	report        *report
}

// newEnv applies the defaults of h and chooses a prefix that is unique, even across runs on the same server.
func newEnv(t testing.TB, h Harness) *env {
	t.Helper()
	h.CallTimeout = cmp.Or(h.CallTimeout, 5*time.Second)
	h.RecoveryTimeout = cmp.Or(h.RecoveryTimeout, 15*time.Second)
	h.StallTimeout = cmp.Or(h.StallTimeout, 30*time.Second)
	h.RaceDuration = cmp.Or(h.RaceDuration, 5*time.Second)
	h.Sessions = cmp.Or(h.Sessions, 30)
	now := time.Now()
	prefix := fmt.Sprintf("/dcstest/%x-%x-%d", os.Getpid(), now.UnixNano(), prefixCounter.Add(1))
	return &env{TB: t, h: h, prefix: prefix, startedAt: now, report: newReport()}
}

var prefixCounter atomic.Int32

// open returns a new client for the case's prefix. It is closed when the case finishes.
func (e *env) open() dcs.Store {
	e.Helper()
	return e.openWithPrefixSuffix("")
}

// openWithPrefixSuffix is like open, with a suffix appended to the prefix.
func (e *env) openWithPrefixSuffix(more string) dcs.Store {
	e.Helper()
	s := e.h.Open(e.TB, e.prefix+more)
	e.Cleanup(func() { _ = s.Close() })
	e.report.setLimits(s.Limits())
	return s
}

// openBypassingFaults returns a client that bypasses the injected network faults; see Harness.Direct.
func (e *env) openBypassingFaults() dcs.Store {
	e.Helper()
	s := e.h.Direct(e.TB, e.prefix)
	e.Cleanup(func() { _ = s.Close() })
	return s
}

// openMany returns n clients for the prefix of this case.
func (e *env) openMany(n int) []dcs.Store {
	e.Helper()
	return e.openForEachPrefixSuffix(make([]string, n))
}

// openForEachPrefixSuffix calls openWithPrefixSuffix for each suffix.
func (e *env) openForEachPrefixSuffix(more []string) []dcs.Store {
	e.Helper()
	stores := make([]dcs.Store, len(more))
	for i, m := range more {
		stores[i] = e.openWithPrefixSuffix(m)
	}
	return stores
}

// baseContext returns the parent of all contexts. It is never canceled, because sessions and stores are closed after
// e.Context() is.
func (e *env) baseContext() context.Context { return context.WithoutCancel(e.Context()) }

// callContext returns a context for one call to a healthy server.
func (e *env) callContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(e.baseContext(), e.h.CallTimeout)
}

// tryCommit calls Commit with the default timeout. It may be called from any goroutine.
func (e *env) tryCommit(s dcs.Store, txn dcs.Txn) (dcs.Result, error) {
	ctx, cancel := e.callContext()
	defer cancel()
	return s.Commit(ctx, txn)
}

// commit commits txn or fails the case.
func (e *env) commit(s dcs.Store, txn dcs.Txn) dcs.Result {
	e.Helper()
	r, err := e.tryCommit(s, txn)
	if err != nil {
		e.Fatalf("Commit of %s: %v", describeTxn(txn), err)
	}
	return r
}

// wantCommitError asserts that a transaction fails with an error that matches kind.
func (e *env) wantCommitError(s dcs.Store, txn dcs.Txn, kind error, what string) {
	e.Helper()
	_, err := e.tryCommit(s, txn)
	e.wantErrorIs(what, err, kind)
}

// tryPut puts one value unconditionally.
func (e *env) tryPut(s dcs.Store, key, value string) error {
	_, err := e.tryCommit(s, dcs.Txn{Then: []dcs.Op{dcs.Put(key, []byte(value))}})
	return err
}

// put puts one value and returns its version, or fails the case.
func (e *env) put(s dcs.Store, key, value string) dcs.Version {
	e.Helper()
	return e.commit(s, dcs.Txn{Then: []dcs.Op{dcs.Put(key, []byte(value))}}).Versions[key]
}

// remove deletes a key or fails the case.
func (e *env) remove(s dcs.Store, key string) {
	e.Helper()
	e.commit(s, dcs.Txn{Then: []dcs.Op{dcs.Delete(key)}})
}

// tryRead calls Read with the default timeout. It may be called from any goroutine.
func (e *env) tryRead(s dcs.Store) (dcs.Snapshot, error) {
	ctx, cancel := e.callContext()
	defer cancel()
	return s.Read(ctx)
}

// read returns a snapshot or fails the case.
func (e *env) read(s dcs.Store) dcs.Snapshot {
	e.Helper()
	snap, err := e.tryRead(s)
	if err != nil {
		e.Fatalf("Read: %v", err)
	}
	return snap
}

// hasKey reports whether key exists. It fails the case if Read fails.
func (e *env) hasKey(s dcs.Store, key string) bool {
	e.Helper()
	_, ok := e.read(s).Item(key)
	return ok
}

// wantValue asserts that key has the value want.
func (e *env) wantValue(s dcs.Store, key, want string) {
	e.Helper()
	it, ok := e.read(s).Item(key)
	switch {
	case !ok:
		e.Errorf("the key %q is absent, want the value %q", key, want)
	case string(it.Value) != want:
		e.Errorf("the key %q has the value %q, want %q", key, it.Value, want)
	}
}

// wantAbsent asserts that key does not exist.
func (e *env) wantAbsent(s dcs.Store, key, why string) {
	e.Helper()
	if it, ok := e.read(s).Item(key); ok {
		e.Errorf("the key %q exists with the value %q, but must be absent: %s", key, it.Value, why)
	}
}

// wantErrorIs asserts that err matches want.
func (e *env) wantErrorIs(what string, err, want error) {
	e.Helper()
	if !errors.Is(err, want) {
		e.Errorf("%s: the error is %q, want one that matches %q with errors.Is", what, fmt.Sprint(err), want)
	}
}

// shortTTL returns the TTL for sessions that are left to expire. It is long enough for a renewal after other calls, even
// under load.
func (e *env) shortTTL(s dcs.Store) time.Duration {
	if e.h.TTL > 0 {
		return e.h.TTL
	}
	return max(time.Second, s.Limits().MinTTL, 10*e.writeLatency(s))
}

// writeLatency returns the duration of a write, measured once per case. Session TTLs are scaled by it, so that a slow
// store does not lose sessions because of its latency.
func (e *env) writeLatency(s dcs.Store) time.Duration {
	e.Helper()
	if e.latency > 0 || e.h.Advance != nil { // calls take no time on a manual clock
		return e.latency
	}
	e.latency = 1
	for range 2 {
		began := time.Now()
		e.put(s, "pace", "")
		e.remove(s, "pace")
		e.latency = max(e.latency, time.Since(began)/2)
	}
	return e.latency
}

// openSession opens a session or fails the case. The session is closed when the case finishes.
func (e *env) openSession(s dcs.Store, ttl time.Duration) dcs.Session {
	e.Helper()
	ctx, cancel := e.callContext()
	defer cancel()
	ses, err := s.OpenSession(ctx, ttl)
	if err != nil {
		e.Fatalf("OpenSession(%v): %v", ttl, err)
	}
	e.Cleanup(func() { _ = e.closeSession(ses) })
	return ses
}

// openLongSession opens a session that does not expire during a case.
func (e *env) openLongSession(s dcs.Store) dcs.Session {
	e.Helper()
	return e.openSession(s, max(30*time.Second, s.Limits().MinTTL, 60*e.writeLatency(s)))
}

// putWithSession puts a key bound to ses, or fails the case.
func (e *env) putWithSession(s dcs.Store, key, value string, ses dcs.Session) dcs.Version {
	e.Helper()
	return e.commit(s, dcs.Txn{Then: []dcs.Op{dcs.PutSession(key, []byte(value), ses.ID())}}).Versions[key]
}

// renew calls Session.Renew with the default timeout.
func (e *env) renew(ses dcs.Session) error {
	ctx, cancel := e.callContext()
	defer cancel()
	return ses.Renew(ctx)
}

// mustRenew renews a session or fails the case.
func (e *env) mustRenew(ses dcs.Session, when string) {
	e.Helper()
	if err := e.renew(ses); err != nil {
		e.Fatalf("Renew %s (the TTL is %v): %v", when, ses.TTL(), err)
	}
}

// closeSession calls Session.Close with the default timeout.
func (e *env) closeSession(ses dcs.Session) error {
	ctx, cancel := e.callContext()
	defer cancel()
	return ses.Close(ctx)
}

// mustCloseSession closes a session or fails the case.
func (e *env) mustCloseSession(ses dcs.Session, when string) {
	e.Helper()
	if err := e.closeSession(ses); err != nil {
		e.Fatalf("Close of the session %s: %v", when, err)
	}
}

// elapsed returns the time since the case began, on the clock on which sessions expire.
func (e *env) elapsed() time.Duration {
	if e.h.Advance != nil {
		return e.clockAdvanced
	}
	return time.Since(e.startedAt)
}

// advanceClock advances the clock on which sessions expire by d, or waits for d.
func (e *env) advanceClock(d time.Duration) {
	if e.h.Advance != nil {
		e.clockAdvanced += d
		e.h.Advance(d)
		return
	}
	sleep(d)
}

// advancePastExpiry advances a manual clock past the expiry of a session, and returns how much real time the expiry may
// still take.
func (e *env) advancePastExpiry(s dcs.Store, ses dcs.Session) time.Duration {
	limit := ses.TTL() + s.Limits().MaxExpiryDelay
	if e.h.Advance == nil {
		return limit + e.h.CallTimeout
	}
	e.advanceClock(limit + time.Nanosecond)
	return e.h.CallTimeout
}

// sleep sleeps for d.
func sleep(d time.Duration) {
	if d > 0 {
		<-time.After(d)
	}
}

// eventually polls cond until it is true, and fails the case after limit.
func (e *env) eventually(limit time.Duration, what string, cond func() bool) {
	e.Helper()
	for end := time.Now().Add(limit); !cond(); sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			e.Fatalf("timed out after %v waiting until %s", limit, what)
		}
	}
}

// networkFaultHook returns the hook that injects a network fault, for injectFault.
func (e *env) networkFaultHook(fault networkFault) func(testing.TB) func() {
	return func(t testing.TB) func() { return e.h.injectFault(t, fault) }
}

// injectFault calls a fault hook and ensures that it is undone, at the latest when the case finishes.
func (e *env) injectFault(hook func(testing.TB) func()) (undo func()) {
	e.Helper()
	undo = sync.OnceFunc(hook(e.TB))
	e.Cleanup(undo)
	return undo
}

// atVersion returns the single condition that key is at version.
func atVersion(key string, version dcs.Version) []dcs.Cond {
	return []dcs.Cond{{Key: key, Version: version}}
}

// describeTxn summarizes a Txn, omitting the values.
func describeTxn(txn dcs.Txn) string {
	var s string
	for _, c := range txn.If {
		s += fmt.Sprintf("if %q at %d ", c.Key, c.Version)
	}
	for _, o := range txn.Then {
		switch {
		case o.Delete:
			s += fmt.Sprintf("delete %q ", o.Key)
		default:
			s += fmt.Sprintf("put %q (%d bytes, session %q) ", o.Key, len(o.Value), o.Session)
		}
	}
	return "{" + s + "}"
}
