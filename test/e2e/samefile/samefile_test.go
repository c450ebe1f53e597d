package samefile

import (
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/testing/testserver/etcdserver"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// Timeouts for a test case to reach its final status, and then for the outcomes to converge.
const (
	statusTimeout   = time.Minute
	convergeTimeout = time.Minute
)

// Final statuses of a test case, as returned by member.status.
const (
	statusPrimary   = "primary running <nil>"
	statusStreaming = "replica running streaming"
	statusExited    = "ended" // the daemon has exited
)

// testCase is a test case: a typical Patroni configuration, merged into the base file, and the state to wait for.
type testCase struct {
	name    string
	joins   bool              // join the existing cluster instead of bootstrapping one
	file    string            // <SCRIPTS>, <HOME> and others are placeholders for side-specific values
	scripts map[string]string // script bodies, run after the call is recorded
	calls   int               // number of script calls to wait for
	until   string            // final status; default: primary, or streaming if it joins
	queries []string          // additional queries that return name and value
	pg      string            // PostgreSQL version; default: 15
	then    *testCase         // second member, which joins once this one has reached its status
	changes []change          // operations to apply afterwards
	stops   bool              // finally shut the daemon down gracefully
}

// change is an operator action, sent to the first member.
type change struct {
	sql          []string
	config       string    // PATCH /config; includes a marker slot that both members must create
	stored       string    // like config, but its top-level keys are written directly to the DCS
	marker       string    // name of the marker slot
	post         string    // POST /switchover
	reinitialize bool      // POST /reinitialize to the second member
	calls        [2]int    // expected script calls per member; 0: unchanged
	until        [2]string // expected status per member; empty: unchanged
}

// member returns the name of the member that the case starts.
func (r testCase) member() string {
	if r.joins {
		return strings.ReplaceAll(r.name, " ", "-")
	}
	return "pg1"
}

// end returns the expected final status.
func (r testCase) end() string {
	switch {
	case r.until != "":
		return r.until
	case r.joins:
		return statusStreaming
	}
	return statusPrimary
}

// table compares the two daemons.
type table struct {
	sides [2]*side // Patroni, pgregent
	mu    sync.Mutex
	used  map[int]bool // entries of differences that matched
}

// TestSameFile starts each configuration under both daemons and compares the outcomes. Intentional differences are
// listed in differences.
func TestSameFile(t *testing.T) {
	rig.PatroniPath(t, "patroni")
	store := etcdserver.StartWith(t, etcdserver.Options{Members: 1,
		Args: []string{"--heartbeat-interval=50", "--election-timeout=500"}})
	tab := &table{sides: [2]*side{{name: "theirs", store: store}, {name: "ours", store: store}}, used: map[int]bool{}}
	homes := tab.runCase(t, home(), [2]*member{})
	for i, s := range tab.sides {
		s.home = homes[i]
		s.backup(t)
	}
	var wg sync.WaitGroup
	some := make(chan struct{}, 4) // the cases mostly wait
	for _, r := range testCases() {
		some <- struct{}{}
		wg.Go(func() {
			defer func() { <-some }()
			t.Run(r.name, func(t *testing.T) { tab.runCase(t, r, homes) })
		})
	}
	wg.Wait()
	for i, d := range differences() {
		if !tab.used[i] {
			t.Errorf("the difference %q %q did not occur; remove it from the table", d.row, d.what)
		}
	}
	t.Logf("%d files, %d intended differences", len(testCases())+1, len(differences()))
}

// runCase starts a case under both daemons and compares the outcomes. The members join the clusters of in, if set.
func (tab *table) runCase(t *testing.T, r testCase, in [2]*member) (members [2]*member) {
	t.Helper()
	for i, s := range tab.sides {
		members[i] = s.member(t, r, in[i])
	}
	for _, m := range members {
		m.Start()
	}
	tab.requireSame(t, r, members, r.end(), "")
	if r.then == nil || t.Failed() {
		tab.stop(t, r, members)
		return members
	}
	second := tab.runCase(t, *r.then, members)
	until := [2]string{r.end(), r.then.end()}
	for _, c := range r.changes {
		for _, m := range members {
			m.change(c)
		}
		if c.until != [2]string{} {
			until = c.until
		}
		first, last := r, *r.then
		first.calls, last.calls = max(r.calls, c.calls[0]), max(last.calls, c.calls[1])
		if c.reinitialize {
			for _, m := range second {
				code, text := m.Post("/reinitialize", "{}")
				t.Logf("%d %s", code, text)
			}
		}
		tab.requireSame(t, first, members, until[0], c.marker)
		tab.requireSame(t, last, second, until[1], c.marker)
	}
	return members
}

// requireSame waits until both members have the status end and the slot marker, if any, and compares their outcomes.
func (tab *table) requireSame(t *testing.T, r testCase, members [2]*member, end, marker string) {
	t.Helper()
	began := time.Now()
	for _, m := range members {
		over := false
		await(statusTimeout, func() bool {
			over = (m.status() == end || end == statusBootstrapFailed && !m.Running()) && len(m.calls()) >= r.calls &&
				(marker == "" || m.hasSlot(marker))
			return over || !m.Running()
		})
		if !over {
			t.Errorf("%s did not reach its final status: %s, %d calls", m.ConfigFile, m.status(), len(m.calls()))
		}
	}
	var found []string
	await(convergeTimeout, func() bool {
		found = tab.compare(r, members[0].outcome(r), members[1].outcome(r))
		return len(found) == 0
	})
	t.Logf("%s %s: %v", r.name, marker, time.Since(began))
	if len(found) > 0 {
		t.Errorf("%s %s:\n%s", r.name, marker, strings.Join(found, "\n"))
	}
}

// await is like rig.Await but polls slowly, because each poll puts load on both daemons.
func await(within time.Duration, ok func() bool) {
	tick := time.NewTicker(250 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(within); !ok() && time.Now().Before(end); {
		<-tick.C
	}
}

// stop shuts both daemons down gracefully if the case asks for it.
func (tab *table) stop(t *testing.T, r testCase, members [2]*member) {
	if !r.stops || t.Failed() {
		return
	}
	for _, m := range members {
		m.Stop()
	}
	tab.requireSame(t, r, members, statusExited, "")
}

// compare returns the unintended differences.
func (tab *table) compare(r testCase, fromPatroni, fromPgregent outcome) (found []string) {
	all := maps.Clone(fromPatroni)
	maps.Copy(all, fromPgregent)
	for _, what := range slices.Sorted(maps.Keys(all)) {
		a, b := "(absent)", "(absent)"
		if v, ok := fromPatroni[what]; ok {
			a = v
		}
		if v, ok := fromPgregent[what]; ok {
			b = v
		}
		if a == b || tab.intended(r.name, what, a, b) {
			continue
		}
		found = append(found, "\t"+what+"\n\t\tPatroni:  "+a+"\n\t\tpgregent: "+b)
	}
	return found
}

// change performs an operator action.
func (m *member) change(c change) {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(m.t.Context(), statusTimeout)
	defer cancel()
	conn, err := pgx.Connect(ctx, m.dsn())
	require.NoError(m.t, err)
	defer func() { _ = conn.Close(ctx) }()
	for _, statement := range c.sql {
		_, err := conn.Exec(ctx, statement)
		require.NoError(m.t, err, statement)
	}
	if c.stored != "" {
		key, err := m.Cluster.Store.Get("config")
		require.NoError(m.t, err)
		var config map[string]json.RawMessage
		require.NoError(m.t, json.Unmarshal([]byte(key.Value), &config))
		require.NoError(m.t, json.Unmarshal([]byte(c.stored), &config))
		value, err := json.Marshal(config)
		require.NoError(m.t, err)
		require.NoError(m.t, m.Cluster.Store.Put("config", string(value)))
	}
	if c.config != "" {
		req, err := http.NewRequestWithContext(ctx, http.MethodPatch, m.api("/config"), strings.NewReader(c.config))
		require.NoError(m.t, err)
		res, err := http.DefaultClient.Do(req)
		require.NoError(m.t, err)
		require.NoError(m.t, res.Body.Close())
		require.Equal(m.t, http.StatusOK, res.StatusCode)
	}
	if c.post != "" {
		code, text := m.Post("/switchover", c.post)
		m.t.Logf("%d %s", code, text)
	}
}
