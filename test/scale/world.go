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
	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/agent"
	"github.com/pgregent/pgregent/internal/fakepg"
	"github.com/pgregent/pgregent/internal/fencetest"
	"github.com/pgregent/pgregent/internal/rest"
)

// world is a set of clusters in this process, with real HA loops and DCS clients and simulated PostgreSQL servers.
type world struct {
	loopWait time.Duration
	members  map[string]*member
	clusters []*group
	watched  *delays

	cancel context.CancelFunc
	done   sync.WaitGroup
}

// group is one cluster.
type group struct{ members []*member }

// member is one node.
type member struct {
	name  string
	fake  *fakepg.Fake
	store dcs.Store
	node  *agent.Node
	err   error // result of Run
}

// newWorld creates and starts n three-member clusters.
func newWorld(ctx context.Context, addr, dir string, n int, times map[string]any) (*world, error) {
	w := &world{members: map[string]*member{}, watched: &delays{},
		loopWait: time.Duration(times["loop_wait"].(int)) * time.Second}
	run, cancel := context.WithCancel(context.WithoutCancel(ctx))
	w.cancel = cancel
	for i := range n {
		g := &group{}
		fakes := map[string]*fakepg.Fake{}
		for j := range 3 {
			m := &member{name: fmt.Sprintf("c%dm%d", i, j), fake: fakepg.NewFake()}
			m.fake.Update(func(s *fakepg.FakeState) { s.StartTime = 100 * time.Millisecond })
			fakes[m.name], w.members[m.name] = m.fake, m
			g.members = append(g.members, m)
		}
		fakepg.Join(fakes)
		w.clusters = append(w.clusters, g)
		for _, m := range g.members {
			if err := w.open(ctx, m, addr, fmt.Sprintf("/service/c%d", i), filepath.Join(dir, m.name),
				times); err != nil {
				cancel()
				return w, err
			}
		}
	}
	for _, m := range w.members {
		w.done.Go(func() { m.err = m.node.Run(run) })
	}
	return w, nil
}

func (w *world) open(ctx context.Context, m *member, addr, prefix, dir string, times map[string]any) error {
	store, err := etcd.Open(ctx, etcd.Config{Endpoints: []string{addr}, Prefix: prefix})
	if err != nil {
		return err
	}
	m.store = &timedStore{Store: dcs.NewClient(store, nil), delays: w.watched, loopWait: w.loopWait}
	clock := dcs.Boottime()
	m.node, err = agent.New(agent.Config{
		Name: m.name, Scope: prefix, APIURL: "http://" + m.name + "/patroni",
		ConnURL: "postgres://" + m.name + ":5432/postgres", StateDir: dir,
		Store: m.store, Postgres: m.fake, Guard: fencetest.New(m.fake, clock, "nonce-"+m.name), Peers: w, Clock: clock,
		Bootstrap: times,
	})
	return err
}

// Status implements peers.Client by reading the other member's report directly.
func (w *world) Status(_ context.Context, apiURL string) (rest.Status, error) {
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
func (w *world) Post(ctx context.Context, to string, body []byte) (string, int, error) {
	req := httptest.NewRequestWithContext(ctx, http.MethodPost, to, bytes.NewReader(body))
	m := w.members[req.URL.Hostname()]
	if m == nil {
		return "", 0, errors.New("no such member")
	}
	rec := httptest.NewRecorder()
	rest.Handler(m.node).ServeHTTP(rec, req)
	return rec.Body.String(), rec.Code, nil
}

func (*world) Events(context.Context, string, time.Time, int) (events.Lines, error) {
	return nil, errors.ErrUnsupported
}

// leader returns the member that accepts writes, or nil.
func (g *group) leader() *member {
	for _, m := range g.members {
		if r := m.node.Report(); r.Writable && time.Now().Before(r.LeaderUntil) {
			return m
		}
	}
	return nil
}

// healthy counts the clusters with a leader and two streaming replicas.
func (w *world) healthy() int {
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

// write advances every leader's WAL position, so that the positions in the DCS change as in production.
func (w *world) write() {
	for _, g := range w.clusters {
		if l := g.leader(); l != nil {
			l.fake.Write(8192)
		}
	}
}

// epochs returns the sum of all lease epochs, which grows with every leader change.
func (w *world) epochs() (sum uint64) {
	for _, g := range w.clusters {
		var epoch uint64
		for _, m := range g.members {
			epoch = max(epoch, m.node.Report().Epoch)
		}
		sum += epoch
	}
	return sum
}

// counter returns the sum of a counter over all members.
func (w *world) counter(name string) (sum float64) {
	for _, m := range w.members {
		sum += m.node.Report().Counters[name]
	}
	return sum
}

// stop shuts all members down gracefully.
func (w *world) stop() error {
	w.cancel()
	w.done.Wait()
	var errs []error
	for _, m := range w.members {
		errs = append(errs, m.err)
		if m.store != nil {
			errs = append(errs, m.store.Close())
		}
	}
	return errors.Join(errs...)
}

// delays collects HA cycle delays and DCS call latencies.
type delays struct {
	mu          sync.Mutex
	on          bool
	late, calls []float64 // milliseconds
	commits     int
}

func (d *delays) update(f func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.on {
		f()
	}
}

// begin discards earlier samples and starts collecting.
func (d *delays) begin() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.on, d.late, d.calls, d.commits = true, nil, nil, 0
}

// timedStore wraps a dcs.Store and records timings. The HA loop reads once per cycle, so any time between two reads beyond
// loop_wait is the loop's delay.
type timedStore struct {
	dcs.Store
	delays   *delays
	loopWait time.Duration
	last     time.Time // accessed only by the HA loop
}

// Read implements dcs.Store.
func (t *timedStore) Read(ctx context.Context) (dcs.Snapshot, error) {
	began := time.Now()
	late := began.Sub(t.last) - t.loopWait
	first := t.last.IsZero()
	t.last = began
	s, err := t.Store.Read(ctx)
	t.delays.update(func() {
		if !first {
			t.delays.late = append(t.delays.late, max(ms(late), 0))
		}
		t.delays.calls = append(t.delays.calls, ms(time.Since(began)))
	})
	return s, err
}

// Commit implements dcs.Store.
func (t *timedStore) Commit(ctx context.Context, txn dcs.Txn) (dcs.Result, error) {
	began := time.Now()
	r, err := t.Store.Commit(ctx, txn)
	t.delays.update(func() {
		t.delays.calls = append(t.delays.calls, ms(time.Since(began)))
		t.delays.commits++
	})
	return r, err
}

func ms(d time.Duration) float64 { return float64(d.Microseconds()) / 1e3 }
