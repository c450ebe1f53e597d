package check_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/memory"
	"github.com/pgregent/pgregent/ha"
	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/internal/fakepg"
	"github.com/pgregent/pgregent/internal/fencetest"
	"github.com/pgregent/pgregent/internal/rest"
	"github.com/pgregent/pgregent/postgres"
)

// testCluster is a cluster of three real nodes with fake PostgreSQL servers. It runs in a synctest bubble.
type testCluster struct {
	t      *testing.T
	nodes  map[string]*node
	began  time.Time
	series series

	diagnosticsRequests atomic.Int64
}

type node struct {
	*ha.Node
	fake   *fakepg.Fake
	guard  *guard
	store  *memory.Store
	lost   bool // the machine has failed
	cancel context.CancelFunc
	done   chan error
}

// guard is a fake guard that can report whether its fencing time is bounded.
type guard struct {
	*fencetest.Guard
	unbounded atomic.Bool
}

func (g *guard) State(ctx context.Context) (fence.State, error) {
	s, err := g.Guard.State(ctx)
	s.Bounded, s.Mechanisms = !g.unbounded.Load(), []fence.Mechanism{fence.MechanismDeadline}
	return s, err
}

// run runs an incident on a new cluster and returns the scraped metrics.
func run(t *testing.T, settings map[string]any, incident func(c *testCluster)) series {
	c := &testCluster{nodes: map[string]*node{}, series: series{}}
	synctest.Test(t, func(t *testing.T) {
		clock, fakes := dcs.ProcessClock(), map[string]*fakepg.Fake{}
		server := memory.NewServer(clock)
		c.t, c.began = t, time.Now()
		for _, name := range []string{"pg1", "pg2", "pg3"} {
			fake := fakepg.NewFake()
			fake.UpdateState(func(s *fakepg.FakeState) {
				s.StartupDelay = time.Second
				s.Disks = []postgres.Disk{{Name: "data", Free: 60e9, Size: 100e9, Need: 32e6}}
			})
			n := &node{fake: fake, guard: &guard{Guard: fencetest.New(fake, clock, "guard of "+name)},
				store: server.Open("/service/orders"), done: make(chan error, 1)}
			var err error
			n.Node, err = ha.New(ha.Config{Name: name, Scope: "orders", AllowInvalidBootstrap: true, StateDir: tmpfsDir(t),
				APIURL: "http://" + name + "/patroni", ConnURL: "postgres://" + name + ":5432/postgres",
				Store: n.store, Postgres: fake, Guard: n.guard, Peers: network{c, n}, Clock: clock, Bootstrap: settings,
				CertificateExpiry: map[string]time.Time{"restapi.certfile": time.Now().AddDate(1, 0, 0)},
				Log:               slog.New(slog.DiscardHandler)})
			require.NoError(t, err)
			c.nodes[name], fakes[name] = n, fake
		}
		fakepg.Connect(fakes)
		for _, n := range c.nodes {
			ctx, cancel := context.WithCancel(t.Context())
			n.cancel = cancel
			go func() { n.done <- n.Run(ctx) }()
		}
		defer c.stop()
		incident(c)
	})
	return c.series
}

func (c *testCluster) stop() {
	for _, n := range c.nodes {
		n.store.Clear()
		n.cancel()
	}
	for _, n := range c.nodes {
		<-n.done
	}
}

// requireLeader returns the leader. It fails the test if there is none.
func (c *testCluster) requireLeader() *node {
	if n := c.leader(); n != nil {
		return n
	}
	for name, n := range c.nodes {
		c.t.Logf("%s: %s: %s", name, n.Report().Reason, n.Report().Detail)
	}
	require.FailNow(c.t, "the cluster has no leader")
	return nil
}

// tmpfsDir returns a temporary directory, on tmpfs if possible: time in a synctest bubble does not advance during disk
// I/O.
func tmpfsDir(t *testing.T) string {
	dir, err := os.MkdirTemp("/dev/shm", "pgregent-check-")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

// interval is the scrape interval.
const interval = 15 * time.Second

// advance advances time by d, scraping the nodes and writing to the primary at every interval.
func (c *testCluster) advance(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); <-time.After(interval) {
		synctest.Wait()
		for _, name := range slices.Sorted(maps.Keys(c.nodes)) {
			n := c.nodes[name]
			if !n.lost {
				c.series.add(int(time.Since(c.began)/interval), name, scrape(c.t, n))
			}
			if n.Report().Writable {
				n.fake.WriteWAL(100_000)
			}
		}
	}
}

func scrape(t *testing.T, n *node) []byte {
	w := httptest.NewRecorder()
	rest.Handler(n.API()).ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/metrics", nil))
	require.Equal(t, http.StatusOK, w.Code)
	return w.Body.Bytes()
}

// leader returns the node that accepts writes, or nil.
func (c *testCluster) leader() *node {
	for _, n := range c.nodes {
		if r := n.Report(); !n.lost && r.Writable && time.Now().Before(r.LeaderUntil) {
			return n
		}
	}
	return nil
}

// replica returns the first live node that is not the leader.
func (c *testCluster) replica() *node {
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(c.nodes)), func(name string) bool {
		return c.nodes[name] == c.leader() || c.nodes[name].lost
	})
	return c.nodes[names[0]]
}

// lose simulates the failure of a node's machine.
func (c *testCluster) lose(n *node) {
	n.lost = true
	n.store.Inject(memory.Hang, 0)
	n.fake.UpdateState(func(s *fakepg.FakeState) { s.Partitioned, s.Hung = true, true })
}

// network implements ha.Peers in memory, because real network I/O does not work with synctest.
type network struct {
	*testCluster
	from *node
}

func (c network) find(to string) (*node, error) {
	u, err := url.Parse(to)
	if err != nil {
		return nil, err
	}
	if n := c.nodes[u.Hostname()]; n != nil && !n.lost && !c.from.lost {
		return n, nil
	}
	return nil, errors.New("connection refused")
}

// Status implements ha.Peers.
func (c network) Status(_ context.Context, apiURL string) (rest.Status, error) {
	n, err := c.find(apiURL)
	if err != nil {
		return rest.Status{}, err
	}
	return n.Report().PeerStatus(time.Now()), nil
}

// ObservedDiagnostics is the method of rest.Client.
func (c network) ObservedDiagnostics(_ context.Context, apiURL string) (rest.Diagnostics, error) {
	c.diagnosticsRequests.Add(1)
	n, err := c.find(apiURL)
	if err != nil {
		return rest.Diagnostics{}, err
	}
	d := rest.NewDiagnostics(n.Report())
	d.Authentication = true
	return d, nil
}

// Post implements ha.Peers.
func (c network) Post(ctx context.Context, to string, body []byte) (string, int, error) {
	n, err := c.find(to)
	if err != nil {
		return "", 0, err
	}
	w := httptest.NewRecorder()
	rest.Handler(n.API()).ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodPost, to, bytes.NewReader(body)))
	return w.Body.String(), cmp.Or(w.Code, http.StatusOK), nil
}

func (network) Events(context.Context, string, time.Time, int) (events.Lines, error) {
	return nil, errors.ErrUnsupported
}
