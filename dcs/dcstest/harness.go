// Package dcstest is the conformance suite for implementations of dcs.Store. Run it against your own backend:
//
//	func TestConformance(t *testing.T) {
//		h := dcstest.NewProxyHarness(t, []string{addr}, open)
//		h.Restart = restart
//		dcstest.Run(t, h)
//	}
//
// It needs an otherwise idle server and a Harness that can inject faults. NewProxyHarness builds one with a TCP proxy in
// front of each server. Every case uses a fresh prefix. See docs/backends.md for how to write a backend.
//
// The suite does not start servers, measure performance, or test the lease protocol, which is the same for every
// backend. TLS, authentication, server error codes, endpoint lists and data loss on the server are left to the
// backend's own tests.
package dcstest

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

// Harness connects the suite to the server under test. Only Open is required. Cases that need a nil hook are not run,
// and Run logs them.
//
// Hooks receive the testing.TB of the running case and report their own failures with t.Fatal. The undo function that a
// hook returns is called once, at the latest when the case finishes, before the stores are closed.
type Harness struct {
	// Open returns a new client for the keys under prefix, such as "/dcstest/racers-1". Each call must create a client
	// with its own connections, even for the same prefix. The suite closes the Store; Open registers cleanup only for
	// other resources.
	Open func(t testing.TB, prefix string) dcs.Store

	// Block makes the server unresponsive for all clients until unblock is called: connections and requests are
	// accepted, but get no response.
	Block func(t testing.TB) (unblock func())

	// DropReplies lets the server apply requests but drops its responses, for all clients, until restoreReplies is
	// called.
	DropReplies func(t testing.TB) (restoreReplies func())

	// Refuse closes all connections and refuses new ones until accept is called.
	Refuse func(t testing.TB) (accept func())

	// Restart restarts the server with its data and returns when it is up. Clients must reconnect by themselves.
	Restart func(t testing.TB)

	// Direct is like Open, but its client is not affected by Block, DropReplies, Refuse or the proxies. It makes
	// changes while the other clients are cut off.
	Direct func(t testing.TB, prefix string) dcs.Store

	// Connections returns the number of open connections of Open's clients.
	Connections func() int

	// LoseLeader kills, freezes or isolates the leader of a multi-server DCS, leaving a quorum. It does not wait for
	// the election. restore brings the server back and returns when it is up. For a single server, set SingleServer
	// instead.
	LoseLeader func(t testing.TB) (restore func())

	// SingleServer means that the DCS is a single server, so the cases that need LoseLeader do not apply.
	SingleServer bool

	// NoNetwork means that there is no network between client and DCS, as with a file or a library. The cases about
	// outages, lost responses and connections then do not apply, and run only if their hooks are set.
	NoNetwork bool

	// Advance moves the clock on which sessions expire, if the server has a settable clock. If it is nil, the suite
	// waits in real time.
	Advance func(d time.Duration)

	// TTL is the TTL of the sessions that the suite lets expire. Zero means the largest of Limits.MinTTL, 1 s and ten
	// times the write latency. Without Advance, each expiry case takes about TTL + Limits.MaxExpiryDelay.
	TTL time.Duration

	// CallTimeout is the timeout for one call or notification on a healthy server. Zero means 5 s.
	CallTimeout time.Duration

	// RecoveryTimeout is the timeout for calls and watches to recover after a restart or an outage. Zero means 15 s.
	RecoveryTimeout time.Duration

	// StallTimeout is the timeout for a client to replace a connection that silently drops all traffic. Zero means 30
	// s.
	StallTimeout time.Duration

	// RaceDuration is how long a case keeps repeating a race. Zero means 5 s.
	RaceDuration time.Duration

	// Sessions is the number of concurrent sessions that the store must support. Zero means 30.
	Sessions int

	// Ignore lists substrings of the stack traces of goroutines that belong to an in-process server. They are not
	// reported as leaks after Close. Goroutines of the proxies are always ignored.
	Ignore []string

	// injectFault applies a network fault to all clients of Open until undo is called. NewProxyHarness sets it.
	injectFault func(t testing.TB, fault networkFault) (undo func())
}

// Run runs the suite, each case as a subtest such as "Sessions/ExpireNeitherEarlyNorLate". Only cases that mostly wait
// run in parallel, because others disturb the server. Run logs and returns the Report. To ensure that no case was left
// out, assert that Report.NotRun is empty.
func Run(t *testing.T, h Harness) Report {
	t.Helper()
	if h.Open == nil {
		t.Fatal("dcstest: Harness.Open is nil; it is required")
	}
	var opening sync.Mutex // Harness.Open need not be safe for concurrent use
	open := h.Open
	h.Open = func(t testing.TB, prefix string) dcs.Store {
		opening.Lock()
		defer opening.Unlock()
		return open(t, prefix)
	}
	r := newReport()
	for _, g := range allCaseGroups() {
		t.Run(g.name, func(t *testing.T) {
			for _, c := range g.cases {
				full := g.name + "/" + c.name
				switch missing := h.firstMissingHook(c.requiredHooks); {
				case h.isExemptFrom(missing):
				case missing != "":
					r.NotRun[missing] = append(r.NotRun[missing], full)
				default:
					t.Run(c.name, func(t *testing.T) {
						if c.onlyWaits && h.Advance == nil { // a manual clock cannot be shared
							t.Parallel()
						}
						e := newEnv(t, h)
						e.report = r
						c.run(e)
					})
					r.Cases++
				}
			}
		})
	}
	t.Logf("dcstest: %v", r.Report)
	return r.Report
}

// isExemptFrom reports whether the cases that need a hook do not apply to this store.
func (h Harness) isExemptFrom(hook string) bool {
	switch hook {
	case "", "Restart":
		return false
	case "LoseLeader":
		return h.SingleServer
	}
	return h.NoNetwork
}

// firstMissingHook returns the first of the space-separated hooks that is nil, or "".
func (h Harness) firstMissingHook(hooks string) string {
	exists := map[string]bool{
		"Block": h.Block != nil, "DropReplies": h.DropReplies != nil, "Refuse": h.Refuse != nil, "Restart": h.Restart != nil,
		"Direct": h.Direct != nil, "NewProxyHarness": h.injectFault != nil, "Connections": h.Connections != nil,
		"LoseLeader": h.LoseLeader != nil,
	}
	for _, hook := range strings.Fields(hooks) {
		if !exists[hook] {
			return hook
		}
	}
	return ""
}
