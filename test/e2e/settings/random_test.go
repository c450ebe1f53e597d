package settings

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// change is a configuration change by an operator.
type change struct {
	names   string         // setting that the reported problem must name; empty for a valid change
	values  map[string]any // parameters
	hba     []string       // pg_hba lines, instead of parameters
	refused bool           // the REST API refuses it, so it is written directly to the DCS, as patronictl does
}

func param(name string, value any) change { return change{values: map[string]any{name: value}} }
func bad(name string, value any) change {
	return change{names: name, values: map[string]any{name: value}}
}

// changes returns the changes to choose from. An invalid one would stop the server, immediately or at its next start,
// or lock the agent out.
func changes() []change {
	return []change{
		param("work_mem", "5MB"), param("work_mem", "6MB"), param("maintenance_work_mem", "32MB"),
		param("max_connections", 60),
		param("max_connections", 45), param("wal_buffers", "1MB"), param("max_locks_per_transaction", 80),
		param("log_min_messages", "panic"),
		param("idle_session_timeout", "20ms"), param("lock_timeout", "1s"), param("log_destination", "syslog"),
		param("default_transaction_read_only", "off"), {hba: append(goodHBA(), "host app app 0.0.0.0/0 md5")},
		bad("min_wal_size", 2), bad("shared_preload_libraries", "no_such_library"),
		bad("session_preload_libraries", "no_such_library"),
		bad("local_preload_libraries", "no_such_library"), bad("ssl", "on"),
		bad("superuser_reserved_connections", 1000),
		bad("max_connections", 200000000), bad("bonjour", "on"), bad("default_with_oids", "on"),
		bad("work_mem", "lots"),
		bad("wal_buffers", "-7"), {names: "log", values: map[string]any{"no_such_parameter": "x"}},
		{names: "max_connections", values: map[string]any{"max_connections": 3}, refused: true},
		bad("max_locks_per_transaction", 1000000000),
		// Only a real server start detects this one.
		{names: "log", values: map[string]any{"logging_collector": "on", "log_directory": "/proc/no/such/folder"}},
		{names: "pg_hba", hba: []string{"host app app 0.0.0.0/0 scram-sha-256"}},
		{names: "pg_hba", hba: []string{"host all all"}},
		{names: "pg_hba", hba: []string{"host all postgres 127.0.0.1/32 reject", goodHBA()[0], goodHBA()[1]}},
	}
}

func (c change) String() string { return strings.TrimSpace(fmt.Sprint(c.values, c.hba)) }

// events returns the faults that may occur between a change and its reversal. The cluster must recover from each by
// itself.
func events() map[string]func(*testing.T, *rig.Cluster) {
	return map[string]func(*testing.T, *rig.Cluster){
		"nothing":              func(*testing.T, *rig.Cluster) {},
		"postmaster killed":    func(_ *testing.T, c *rig.Cluster) { kill(leader(c).PostmasterPID()) },
		"leader restarted":     func(_ *testing.T, c *rig.Cluster) { leader(c).Post("/restart", "{}") },
		"agent killed":         func(_ *testing.T, c *rig.Cluster) { l := leader(c); l.Kill(); l.Start() },
		"agent stopped":        func(_ *testing.T, c *rig.Cluster) { l := leader(c); l.Stop(); l.Start() },
		"everything killed":    func(_ *testing.T, c *rig.Cluster) { lose(c.Nodes) },
		"leader's host killed": func(_ *testing.T, c *rig.Cluster) { lose([]*rig.Node{leader(c)}) },
	}
}

func kill(pid int) {
	if pid > 0 {
		_ = syscall.Kill(pid, syscall.SIGKILL)
	}
}

func lose(nodes []*rig.Node) {
	for _, n := range nodes {
		n.KillMachine()
	}
	for _, n := range nodes {
		n.Start()
	}
}

func leader(c *rig.Cluster) *rig.Node {
	rig.Eventually(c.T, 60*time.Second, "there is a leader", func() bool { return c.Leader() != nil })
	return c.Leader()
}

// duration returns how long the test runs.
func duration(t *testing.T) time.Duration {
	text := os.Getenv("FOR")
	if text == "" {
		text = map[bool]string{true: "1h", false: "30s"}[os.Getenv("PROVE") == "full"]
	}
	d, err := time.ParseDuration(text)
	require.NoError(t, err, "FOR")
	return d
}

// TestRandomSettings repeatedly makes a random change, injects a fault, and reverts the change. The cluster must accept
// writes again as fast as it does without the change, and reverting must restore the previous state.
func TestRandomSettings(t *testing.T) {
	seed, err := strconv.ParseUint(os.Getenv("SEED"), 10, 64)
	if err != nil {
		seed = rand.Uint64() % 1e9
	}
	rng := rand.New(rand.NewPCG(seed, 0))
	var steps []string
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("SEED=%d, steps:\n%s", seed, strings.Join(steps, "\n"))
		}
	})
	c := newCluster(t, cmp.Or(os.Getenv("PG"), "15"), 2)
	awaitNoProblems(t, c)
	w := c.StartWriter()
	all, names := changes(), slices.Sorted(maps.Keys(events()))
	usual := map[string]time.Duration{}
	for _, name := range names { // measure the baseline without changes
		usual[name] = outage(t, c, w, name)
		steps = append(steps, fmt.Sprintf("%s usually takes %v", name, usual[name].Round(time.Millisecond)))
	}
	before := effectiveSettings(t, leader(c))
	for end, rounds := time.Now().Add(duration(t)), 0; time.Now().Before(end); rounds++ {
		what, event := all[rng.IntN(len(all))], names[rng.IntN(len(names))]
		steps = append(steps, fmt.Sprintf("%d. %v, then %s", rounds+1, what, event))
		apply(t, c, what)
		if rng.IntN(3) > 0 && what.names != "" && what.names != "log" {
			awaitProblem(t, leader(c), what.names)
		}
		took := outage(t, c, w, event)
		steps[len(steps)-1] += fmt.Sprintf(": %v", took.Round(time.Millisecond))
		require.Less(t, took, 2*usual[event]+3*time.Second, "%s with %v", event, what)
		undo(t, c, what)
		awaitNoProblems(t, c)
		asBefore := func() bool { restartPending(c); return c.Healthy() && effectiveSettings(t, leader(c)) == before }
		if !rig.Await(60*time.Second, asBefore) {
			require.Equal(t, before, effectiveSettings(t, leader(c)), "after %v was reverted", what)
		}
	}
	require.Zero(t, w.LostWrites())
	t.Logf("SEED=%d\n%s", seed, strings.Join(steps, "\n"))
}

// outage triggers an event and returns the resulting write outage.
func outage(t *testing.T, c *rig.Cluster, w *rig.Writer, event string) time.Duration {
	t.Helper()
	began := time.Now()
	events()[event](t, c)
	took := w.AwaitLongestOutage(began, 90*time.Second)
	c.AwaitHealthy(90 * time.Second)
	return took
}

func apply(t *testing.T, c *rig.Cluster, what change) {
	t.Helper()
	if what.hba != nil {
		patch(t, c, map[string]any{"pg_hba": what.hba})
		return
	}
	if what.refused {
		storeRefused(t, c, what.values)
		return
	}
	patch(t, c, map[string]any{"parameters": what.values})
}

// storeRefused checks that the REST API refuses the parameters, and then writes them to the DCS.
func storeRefused(t *testing.T, c *rig.Cluster, parameters map[string]any) {
	t.Helper()
	body, err := json.Marshal(map[string]any{"postgresql": map[string]any{"parameters": parameters}})
	require.NoError(t, err)
	code, _ := leader(c).Request(http.MethodPatch, "/config", string(body))
	require.Equal(t, http.StatusBadRequest, code)

	key, err := c.Store.Get("config")
	require.NoError(t, err)
	var config map[string]any
	require.NoError(t, json.Unmarshal([]byte(key.Value), &config))
	maps.Copy(config["postgresql"].(map[string]any)["parameters"].(map[string]any), parameters)
	body, err = json.Marshal(config)
	require.NoError(t, err)
	require.NoError(t, c.Store.Put("config", string(body)))
}

func undo(t *testing.T, c *rig.Cluster, what change) {
	t.Helper()
	if what.hba != nil {
		patch(t, c, map[string]any{"pg_hba": nil})
		return
	}
	old := maps.Clone(what.values)
	for name := range old {
		old[name] = nil
		if name == "max_connections" {
			old[name] = 50
		}
	}
	patch(t, c, map[string]any{"parameters": old})
}

// restartPending restarts the members with a pending restart, which were started while a valid change was in effect.
func restartPending(c *rig.Cluster) {
	for _, n := range c.Nodes {
		if _, body := n.Get("/patroni"); body["pending_restart"] == true {
			n.Post("/restart", `{"restart_pending":true}`)
		}
	}
}
