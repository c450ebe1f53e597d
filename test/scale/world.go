package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path/filepath"
	"sync"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/etcd"
	"github.com/pgregent/pgregent/internal/agent"
	"github.com/pgregent/pgregent/internal/rest"
	"github.com/pgregent/pgregent/internal/testing/fakepg"
	"github.com/pgregent/pgregent/internal/testing/fencetest"
	"github.com/pgregent/pgregent/internal/wire/dcsclient"
	"github.com/pgregent/pgregent/internal/wire/eventlog"
)

// clusterSet is a set of clusters in this process, with real HA loops and DCS clients and simulated PostgreSQL servers.
type clusterSet struct {
	loopWait time.Duration
	members  map[string]*member
	clusters []*testCluster
	samples  *timingSamples

	cancel context.CancelFunc
	done   sync.WaitGroup
}

// testCluster is one cluster.
type testCluster struct{ members []*member }

// member is one node.
type member struct {
	name         string
	fakePostgres *fakepg.Fake
	store        dcs.Store
	node         *agent.Node
	runErr       error // result of Run
}

// startClusters creates and starts n three-member clusters.
func startClusters(ctx context.Context, addr, dir string, n int, times map[string]any) (*clusterSet, error) {
	w := &clusterSet{members: map[string]*member{}, samples: &timingSamples{},
		loopWait: time.Duration(times["loop_wait"].(int)) * time.Second}
	run, cancel := context.WithCancel(context.WithoutCancel(ctx))
	w.cancel = cancel
	for i := range n {
		g := &testCluster{}
		fakes := map[string]*fakepg.Fake{}
		for j := range 3 {
			m := &member{name: fmt.Sprintf("c%dm%d", i, j), fakePostgres: fakepg.NewFake()}
			m.fakePostgres.UpdateState(func(s *fakepg.FakeState) { s.StartupDelay = 100 * time.Millisecond })
			fakes[m.name], w.members[m.name] = m.fakePostgres, m
			g.members = append(g.members, m)
		}
		fakepg.ConnectPeers(fakes)
		w.clusters = append(w.clusters, g)
		for _, m := range g.members {
			if err := w.openMember(ctx, m, addr, fmt.Sprintf("/service/c%d", i), filepath.Join(dir, m.name),
				times); err != nil {
				cancel()
				return w, err
			}
		}
	}
	for _, m := range w.members {
		w.done.Go(func() { m.runErr = m.node.Run(run) })
	}
	return w, nil
}

func (w *clusterSet) openMember(ctx context.Context, m *member, addr, prefix, dir string, times map[string]any) error {
	store, err := etcd.Open(ctx, etcd.Config{Endpoints: []string{addr}, Prefix: prefix})
	if err != nil {
		return err
	}
	m.store = &timedStore{Store: dcsclient.New(store, nil), samples: w.samples, loopWait: w.loopWait}
	clock := dcs.Boottime()
	m.node, err = agent.New(agent.Config{
		Name: m.name, Scope: prefix, APIURL: "http://" + m.name + "/patroni",
		ConnURL: "postgres://" + m.name + ":5432/postgres", StateDir: dir,
		Store: m.store, Postgres: m.fakePostgres, Guard: fencetest.New(m.fakePostgres, clock, "nonce-"+m.name),
		Peers: w, Clock: clock,
		Bootstrap: times,
	})
	return err
}

// Status implements peers.Client by reading the other member's report directly.
func (w *clusterSet) Status(_ context.Context, apiURL string) (rest.Status, error) {
	u, err := url.Parse(apiURL)
	if err != nil {
		return rest.Status{}, err
	}
	m := w.members[u.Hostname()]
	if m == nil {
		return rest.Status{}, errors.New("no such member")
	}
	return m.node.Report().PeerStatus(time.Now()), nil
}

// Post implements peers.Client by calling the other member's handler directly.
func (w *clusterSet) Post(ctx context.Context, to string, body []byte) (string, int, error) {
	req := httptest.NewRequestWithContext(ctx, http.MethodPost, to, bytes.NewReader(body))
	m := w.members[req.URL.Hostname()]
	if m == nil {
		return "", 0, errors.New("no such member")
	}
	rec := httptest.NewRecorder()
	rest.Handler(m.node).ServeHTTP(rec, req)
	return rec.Body.String(), rec.Code, nil
}

func (*clusterSet) Events(context.Context, string, time.Time, int) (eventlog.Lines, error) {
	return nil, errors.ErrUnsupported
}

// leader returns the member that accepts writes, or nil.
func (g *testCluster) leader() *member {
	for _, m := range g.members {
		if r := m.node.Report(); r.Writable && time.Now().Before(r.LeaderUntil) {
			return m
		}
	}
	return nil
}

// countHealthy counts the clusters with a leader and two streaming replicas.
func (w *clusterSet) countHealthy() int {
	n := 0
	for _, g := range w.clusters {
		ok := g.leader() != nil
		for _, m := range g.members {
			ok = ok && (m == g.leader() || m.node.Report().Server.Streaming)
		}
		if ok {
			n++
		}
	}
	return n
}

// advanceWAL advances every leader's WAL position, so that the positions in the DCS change as in production.
func (w *clusterSet) advanceWAL() {
	for _, g := range w.clusters {
		if l := g.leader(); l != nil {
			l.fakePostgres.WriteWAL(8192)
		}
	}
}

// sumEpochs returns the sum of all lease epochs, which grows with every leader change.
func (w *clusterSet) sumEpochs() (sum uint64) {
	for _, g := range w.clusters {
		var epoch uint64
		for _, m := range g.members {
			epoch = max(epoch, m.node.Report().Epoch)
		}
		sum += epoch
	}
	return sum
}

// sumCounter returns the sum of a counter over all members.
func (w *clusterSet) sumCounter(name string) (sum float64) {
	for _, m := range w.members {
		sum += m.node.Report().Counters[name]
	}
	return sum
}

// stop shuts all members down gracefully.
func (w *clusterSet) stop() error {
	w.cancel()
	w.done.Wait()
	var errs []error
	for _, m := range w.members {
		errs = append(errs, m.runErr)
		if m.store != nil {
			errs = append(errs, m.store.Close())
		}
	}
	return errors.Join(errs...)
}

// timingSamples collects HA cycle delays and DCS call latencies.
type timingSamples struct {
	mu                            sync.Mutex
	collecting                    bool
	cycleDelaysMs, dcsLatenciesMs []float64 // milliseconds
	commits                       int
}

func (d *timingSamples) update(f func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.collecting {
		f()
	}
}

// startCollecting discards earlier samples and starts collecting.
func (d *timingSamples) startCollecting() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.collecting, d.cycleDelaysMs, d.dcsLatenciesMs, d.commits = true, nil, nil, 0
}

// timedStore wraps a dcs.Store and records timings. The HA loop reads once per cycle, so any time between two reads beyond
// loop_wait is the loop's delay.
type timedStore struct {
	dcs.Store
	samples    *timingSamples
	loopWait   time.Duration
	lastReadAt time.Time // accessed only by the HA loop
}

// Read implements dcs.Store.
func (t *timedStore) Read(ctx context.Context) (dcs.Snapshot, error) {
	began := time.Now()
	late := began.Sub(t.lastReadAt) - t.loopWait
	first := t.lastReadAt.IsZero()
	t.lastReadAt = began
	s, err := t.Store.Read(ctx)
	t.samples.update(func() {
		if !first {
			t.samples.cycleDelaysMs = append(t.samples.cycleDelaysMs, max(ms(late), 0))
		}
		t.samples.dcsLatenciesMs = append(t.samples.dcsLatenciesMs, ms(time.Since(began)))
	})
	return s, err
}

// Commit implements dcs.Store.
func (t *timedStore) Commit(ctx context.Context, txn dcs.Txn) (dcs.Result, error) {
	began := time.Now()
	r, err := t.Store.Commit(ctx, txn)
	t.samples.update(func() {
		t.samples.dcsLatenciesMs = append(t.samples.dcsLatenciesMs, ms(time.Since(began)))
		t.samples.commits++
	})
	return r, err
}

func ms(d time.Duration) float64 { return float64(d.Microseconds()) / 1e3 }
