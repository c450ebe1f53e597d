package memory_test

import (
	"testing"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/dcstest"
	"github.com/pgregent/pgregent/dcs/memory"
	"github.com/pgregent/pgregent/internal/testing/faultydcs"
	"github.com/pgregent/pgregent/internal/wire/dcsclient"
)

// network injects faults into the Stores that a harness opened, and into no others.
type network struct {
	srv    *faultydcs.Server
	stores []*faultydcs.Store
}

func (n *network) open(prefix string) dcs.Store {
	s := n.srv.Open(prefix)
	n.stores = append(n.stores, s)
	return s
}

func (n *network) fault(f faultydcs.Fault) func(testing.TB) func() {
	return func(testing.TB) func() {
		for _, s := range n.stores {
			s.Inject(f, 0)
		}
		return func() {
			for _, s := range n.stores {
				s.Clear()
			}
		}
	}
}

// harness returns a dcstest.Harness for srv that applies wrap to every Store.
func harness(srv *faultydcs.Server, wrap func(dcs.Store) dcs.Store) dcstest.Harness {
	n := &network{srv: srv}
	return dcstest.Harness{
		Open:         func(_ testing.TB, prefix string) dcs.Store { return wrap(n.open(prefix)) },
		Direct:       func(_ testing.TB, prefix string) dcs.Store { return srv.Open(prefix) },
		Block:        n.fault(faultydcs.Hang),
		DropReplies:  n.fault(faultydcs.DropResponse),
		Refuse:       n.fault(faultydcs.Refuse),
		Restart:      func(testing.TB) { srv.Restart() },
		SingleServer: true,
		RaceDuration: time.Second,
	}
}

// run runs the suite. Only the cases that need a real network may be left out.
func run(t *testing.T, h dcstest.Harness) {
	t.Helper()
	missing := dcstest.Run(t, h).NotRun
	delete(missing, "NewProxyHarness")
	delete(missing, "Connections")
	if len(missing) > 0 {
		t.Errorf("not run: %v", missing)
	}
}

func bare(s dcs.Store) dcs.Store { return s }

func TestConformance(t *testing.T) {
	clock := memory.NewManualClock()
	h := harness(faultydcs.NewServer(clock), bare)
	h.Advance, h.Sessions = clock.Advance, 10_000
	run(t, h)
}

// A server that expires sessions as late as allowed still conforms.
func TestConformanceWithSlack(t *testing.T) {
	clock := memory.NewManualClock()
	srv := faultydcs.NewServer(clock)
	srv.SetLimits(dcs.Limits{MinTTL: 2 * time.Second, MaxExpiryDelay: 3 * time.Second})
	h := harness(srv, bare)
	h.Advance = clock.Advance
	run(t, h)
}

// A Client must preserve the contract of the Store that it wraps. This test runs in real time.
func TestConformanceOfClient(t *testing.T) {
	h := harness(faultydcs.NewServer(dcs.Boottime()), func(s dcs.Store) dcs.Store {
		return dcsclient.New(s)
	})
	h.TTL = 300 * time.Millisecond
	run(t, h)
}
