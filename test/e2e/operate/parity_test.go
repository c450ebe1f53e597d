package operate

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/testing/testserver/etcdserver"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// settle is how long the responses to a read-only request may differ. The underlying state is at most one HA cycle old.
const settle = 1500 * time.Millisecond

// side is one of the two clusters.
type side struct {
	name string
	*rig.Cluster
	dataDirID os.FileInfo // identifies pg2's data directory
}

// parity drives both clusters through the same situations.
type parity struct {
	t                 *testing.T
	patroni, pgregent *side
	used              map[int]bool // entries of differences that matched
	requests          int
	lost              bool // the clusters could not be brought into the same state
}

// exchange is one request of a situation.
type exchange struct {
	on     string // pg1 or pg2
	method string
	path   string
	body   string
	as     credential
	header map[string]string
	raw    bool // send verbatim, without Content-Length
}

// key identifies the request in the table of differences.
func (e exchange) key(situation string) string {
	key := strings.Join([]string{situation, e.on, e.method, e.path}, " ")
	if e.body != "" {
		key += " " + e.body
	}
	return key + string(e.as)
}

// safe reports whether the exchange changes nothing, so that it can be repeated.
func (e exchange) safe() bool {
	return e.method == http.MethodGet || e.method == http.MethodHead || e.method == http.MethodOptions
}

// situation is a cluster state and the requests to compare in it.
type situation struct {
	name      string
	arrange   func(*side) // optional
	exchanges []exchange
}

// TestParity sends the same requests to Patroni and pgregent, each running a two-member cluster in the same state, and
// compares status, content type and body. Intentional differences are listed in differences.
func TestParity(t *testing.T) {
	rig.PatroniPath(t, "patroni")
	p := &parity{t: t, used: map[int]bool{}}
	store := etcdserver.StartWith(t, etcdserver.Options{Members: 1,
		Args: []string{"--heartbeat-interval=50", "--election-timeout=500"}})
	p.patroni, p.pgregent = newSide(t, "theirs", store), newSide(t, "ours", store)
	for _, d := range p.patroni.Nodes {
		d.UsePatroni()
	}
	p.both(func(s *side) {
		s.Nodes[0].Start()
		rig.Eventually(t, stateTimeout, s.name+": pg1 is the leader", s.Nodes[0].IsPrimary)
		s.Nodes[1].Start()
		s.AwaitHealthy(stateTimeout)
		s.write()
	})
	for _, s := range situations() {
		if p.lost {
			t.Fatalf("the clusters are in different states; skipped %q and all later requests", s.name)
		}
		t.Run(s.name, func(t *testing.T) {
			p.t = t
			if s.arrange != nil {
				p.both(s.arrange)
			}
			for _, e := range s.exchanges {
				p.exchange(s.name, e)
			}
		})
	}
	p.patroni.T, p.pgregent.T = t, t
	for i, d := range differences() {
		if !p.used[i] {
			t.Errorf("the difference %q %s did not occur; remove it from the table", d.requests, d.field)
		}
	}
	t.Logf("%d requests, %d intended differences", p.requests, len(differences()))
}

func newSide(t *testing.T, name string, store *etcdserver.Cluster) *side {
	return &side{name: name, Cluster: rig.New(t, rig.Options{
		PGVersion: "15", Nodes: 2, BootstrapDCS: patroniTimes + "\n    failsafe_mode: false", Scope: name,
		EtcdServers:     store,
		ExtraConfig:     fastCopy + "tags:\n  color: blue\n  speed: 5\n  clonefrom: true\n",
		ExtraRESTConfig: "\n  authentication: {username: admin, password: let-me-in}",
	})}
}

// both calls do for both clusters concurrently.
func (p *parity) both(do func(*side)) {
	p.t.Helper()
	var wg sync.WaitGroup
	for _, s := range []*side{p.patroni, p.pgregent} {
		wg.Go(func() {
			s.T = p.t
			do(s)
		})
	}
	wg.Wait()
	if p.t.Failed() {
		p.lost = true
		p.t.FailNow()
	}
}

// exchange sends a request to both clusters and compares the responses.
func (p *parity) exchange(situation string, e exchange) {
	p.t.Helper()
	p.requests++
	key := e.key(situation)
	var found []finding
	equal := func() bool {
		var fromPatroni, fromPgregent response
		var wg sync.WaitGroup
		wg.Go(func() { fromPatroni = p.patroni.send(e) })
		wg.Go(func() { fromPgregent = p.pgregent.send(e) })
		wg.Wait()
		found = compare(key, fromPatroni, fromPgregent)
		for _, f := range found {
			if f.difference < 0 {
				return false
			}
		}
		return true
	}
	if e.safe() {
		rig.Await(settle, equal)
	} else {
		equal()
	}
	for _, f := range found {
		if f.difference >= 0 {
			p.used[f.difference] = true
			continue
		}
		p.t.Errorf("%s\n\t%s\n\tPatroni:  %s\n\tpgregent: %s", key, f.field, f.patroni, f.pgregent)
	}
}

func (s *side) node(name string) *rig.Node {
	for _, d := range s.Nodes {
		if d.Name == name {
			return d
		}
	}
	s.T.Fatalf("no node %s", name)
	return nil
}

// await waits until a node's response to GET /patroni satisfies ok.
func (s *side) await(node, what string, ok func(map[string]any) bool) {
	rig.Eventually(s.T, stateTimeout, fmt.Sprintf("%s: %s: %s", s.name, node, what), func() bool {
		code, body := s.node(node).Get("/patroni")
		return code != 0 && ok(body)
	})
}

// must sends a request and requires a 2xx status.
func (s *side) must(node, method, path, body string) string {
	a := s.send(exchange{on: node, method: method, path: path, body: body})
	if a.err != nil || a.status/100 != 2 {
		s.T.Errorf("%s: %s %s %s: %d %s %v", s.name, node, method, path, a.status, a.body, a.err)
	}
	return a.body
}

// write advances the WAL position on both nodes.
func (s *side) write() {
	l := s.AwaitLeader()
	require.NotNil(s.T, l)
	sql(s.T, l, "create table if not exists moved(i int)", "insert into moved values (1)")
	for _, d := range s.OtherNodes(l) {
		s.await(d.Name, "has replayed", func(b map[string]any) bool {
			x, _ := b["xlog"].(map[string]any)
			return x != nil && x["replayed_timestamp"] != nil
		})
	}
}

// awaitCode waits until GET path returns the status code.
func (s *side) awaitCode(node, path string, code int) {
	rig.Eventually(s.T, stateTimeout, fmt.Sprintf("%s: %s responds to %s with %d", s.name, node, path, code), func() bool {
		got, _ := s.node(node).Get(path)
		return got == code
	})
}
