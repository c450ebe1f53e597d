package dcstest

import (
	"testing"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

// NetworkFault is a network fault for Harness.InjectFault.
type NetworkFault int

// The network faults.
const (
	// Slow delays every response by 200 ms.
	Slow NetworkFault = iota + 1
	// LowBandwidth limits each direction of a connection to 200 kB per second.
	LowBandwidth
	// RequestLoss drops what clients send and forwards what the server sends.
	RequestLoss
	// Lossy drops one in ten responses and resets its connection.
	Lossy
	// Stalled drops all traffic on existing connections without closing them. New connections work.
	Stalled
	// HalfClosed shuts down the server-to-client direction of existing connections. New connections work.
	HalfClosed
)

// slowResponseDelay is the response delay of Slow.
const slowResponseDelay = 200 * time.Millisecond

// NewProxyHarness returns a Harness for the servers at the TCP addresses targets. open must create a client that connects only
// to addrs, with endpoint discovery disabled. Open's clients connect through a Proxy per server, and Direct's connect
// directly. All network hooks are set; the caller must add Restart, and either LoseLeader or SingleServer.
func NewProxyHarness(t testing.TB, targets []string, open func(t testing.TB, addrs []string, prefix string) dcs.Store) Harness {
	t.Helper()
	h := Harness{Direct: func(t testing.TB, prefix string) dcs.Store {
		t.Helper()
		return open(t, targets, prefix)
	}}
	var addrs []string
	for _, target := range targets {
		p := NewProxy(t, target)
		h.Proxies, addrs = append(h.Proxies, p), append(addrs, p.Addr())
	}
	h.Open = func(t testing.TB, prefix string) dcs.Store {
		t.Helper()
		return open(t, addrs, prefix)
	}
	return h.withProxyHooks()
}

// withProxyHooks fills the nil hooks that the proxies can provide.
func (h Harness) withProxyHooks() Harness {
	if len(h.Proxies) == 0 {
		return h
	}
	mode := func(m Mode) func(testing.TB) func() {
		return func(testing.TB) func() { return injectProxyFaults(h.Proxies, m, Faults{}) }
	}
	for hook, m := range map[*func(testing.TB) func()]Mode{&h.Block: BlackHole, &h.DropReplies: DropReplies,
		&h.Refuse: Refuse} {
		if *hook == nil {
			*hook = mode(m)
		}
	}
	if h.InjectFault == nil {
		h.InjectFault = func(t testing.TB, fault NetworkFault) func() {
			t.Helper()
			m, f := proxySettingsFor(t, fault)
			return injectProxyFaults(h.Proxies, m, f)
		}
	}
	if h.Connections == nil {
		h.Connections = func() (n int) {
			for _, p := range h.Proxies {
				n += p.Connections()
			}
			return n
		}
	}
	return h
}

// proxySettingsFor returns the proxy settings that cause a network fault.
func proxySettingsFor(t testing.TB, fault NetworkFault) (Mode, Faults) {
	t.Helper()
	switch fault {
	case Slow:
		return Pass, Faults{ReplyDelay: slowResponseDelay}
	case LowBandwidth:
		return Pass, Faults{Rate: 200_000}
	case RequestLoss:
		return DropRequests, Faults{}
	case Lossy:
		return Pass, Faults{ReplyLoss: 0.1}
	case Stalled:
		return Stall, Faults{}
	case HalfClosed:
		return HalfClose, Faults{}
	default:
		t.Fatalf("dcstest: unknown fault %d", fault)
		return Pass, Faults{}
	}
}

// injectProxyFaults applies a mode and faults to all proxies, and returns a function that restores them.
func injectProxyFaults(all []*Proxy, m Mode, f Faults) (undo func()) {
	for _, p := range all {
		p.SetFaults(f)
		p.SetMode(m)
	}
	return func() {
		for _, p := range all {
			p.SetFaults(Faults{})
			p.SetMode(Pass)
		}
	}
}
