package dcstest

import (
	"testing"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/testing/faultproxy"
)

// networkFault is a network fault for Harness.injectFault.
type networkFault int

// The network faults.
const (
	// faultSlow delays every response by 200 ms.
	faultSlow networkFault = iota + 1
	// faultLowBandwidth limits each direction of a connection to 200 kB per second.
	faultLowBandwidth
	// faultRequestLoss drops what clients send and forwards what the server sends.
	faultRequestLoss
	// faultLossy drops one in ten responses and resets its connection.
	faultLossy
	// faultStalled drops all traffic on existing connections without closing them. New connections work.
	faultStalled
	// faultHalfClosed shuts down the server-to-client direction of existing connections. New connections work.
	faultHalfClosed
)

// slowResponseDelay is the response delay of faultSlow.
const slowResponseDelay = 200 * time.Millisecond

// NewProxyHarness returns a Harness for the servers at the TCP addresses targets. open must create a client that connects only
// to addrs, with endpoint discovery disabled. Open's clients connect through a proxy per server, and Direct's connect
// directly. All network hooks are set; the caller must add Restart, and either LoseLeader or SingleServer.
func NewProxyHarness(t testing.TB, targets []string, open func(t testing.TB, addrs []string, prefix string) dcs.Store) Harness {
	t.Helper()
	h := Harness{Direct: func(t testing.TB, prefix string) dcs.Store {
		t.Helper()
		return open(t, targets, prefix)
	}}
	var proxies []*faultproxy.Proxy
	var addrs []string
	for _, target := range targets {
		p := faultproxy.New(t, target)
		proxies, addrs = append(proxies, p), append(addrs, p.Addr())
	}
	h.Open = func(t testing.TB, prefix string) dcs.Store {
		t.Helper()
		return open(t, addrs, prefix)
	}
	mode := func(m faultproxy.Mode) func(testing.TB) func() {
		return func(testing.TB) func() { return injectProxyFaults(proxies, m, faultproxy.Faults{}) }
	}
	h.Block = mode(faultproxy.BlackHole)
	h.DropReplies = mode(faultproxy.DropReplies)
	h.Refuse = mode(faultproxy.Refuse)
	h.injectFault = func(t testing.TB, fault networkFault) func() {
		t.Helper()
		m, f := proxySettingsFor(t, fault)
		return injectProxyFaults(proxies, m, f)
	}
	h.Connections = func() (n int) {
		for _, p := range proxies {
			n += p.Connections()
		}
		return n
	}
	return h
}

// proxySettingsFor returns the proxy settings that cause a network fault.
func proxySettingsFor(t testing.TB, fault networkFault) (faultproxy.Mode, faultproxy.Faults) {
	t.Helper()
	switch fault {
	case faultSlow:
		return faultproxy.Pass, faultproxy.Faults{ReplyDelay: slowResponseDelay}
	case faultLowBandwidth:
		return faultproxy.Pass, faultproxy.Faults{Rate: 200_000}
	case faultRequestLoss:
		return faultproxy.DropRequests, faultproxy.Faults{}
	case faultLossy:
		return faultproxy.Pass, faultproxy.Faults{ReplyLoss: 0.1}
	case faultStalled:
		return faultproxy.Stall, faultproxy.Faults{}
	case faultHalfClosed:
		return faultproxy.HalfClose, faultproxy.Faults{}
	default:
		t.Fatalf("dcstest: unknown fault %d", fault)
		return faultproxy.Pass, faultproxy.Faults{}
	}
}

// injectProxyFaults applies a mode and faults to all proxies, and returns a function that restores them.
func injectProxyFaults(all []*faultproxy.Proxy, m faultproxy.Mode, f faultproxy.Faults) (undo func()) {
	for _, p := range all {
		p.SetFaults(f)
		p.SetMode(m)
	}
	return func() {
		for _, p := range all {
			p.SetFaults(faultproxy.Faults{})
			p.SetMode(faultproxy.Pass)
		}
	}
}
