package sim_test

import (
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/pgregent/pgregent/internal/sim"
	"github.com/pgregent/pgregent/internal/sim/simcluster"
)

// TestSeeds runs random schedules with every kind of fault. FAILSAFE=1 turns failsafe mode on in all of them, and
// FOCUS=kill,freeze includes these faults in every schedule.
func TestSeeds(t *testing.T) {
	o := sim.Options{Failsafe: os.Getenv("FAILSAFE") != ""}
	if kinds := os.Getenv("FOCUS"); kinds != "" {
		o.Focus = strings.Split(kinds, ",")
	}
	holds(t, count(t, 300, 20_000), o)
}

// TestOperators mixes operator requests (restart, reinitialize) with faults.
func TestOperators(t *testing.T) {
	seeds := count(t, 150, 5000)
	o := sim.Options{Focus: []string{"restart-postgres", "schedule-restart", "reinit", "cancel-reinit",
		"parameter-too-low"}}
	holds(t, seeds, o)
}

// TestRollingRestarts injects faults into rolling restarts.
func TestRollingRestarts(t *testing.T) {
	o := sim.Options{Focus: []string{"rolling-restart"}}
	holds(t, count(t, 40, 3000), o)
	o = sim.Options{Synchronous: "synchronous_mode=quorum", Only: true, ReliableDCS: true,
		Focus: []string{"rolling-restart", "kill", "kill-agent", "cut-dcs", "lose-reply"}}
	holds(t, count(t, 20, 2000), o)
}

// TestHandovers runs switchovers whose targets stop receiving WAL before or during the handover.
func TestHandovers(t *testing.T) {
	seeds := count(t, 200, 10_000)
	o := sim.Options{Focus: []string{"switchover", "schedule", "failover", "freeze-receiver", "slow-wal", "stop",
		"pause"}}
	holds(t, seeds, o)
}

// TestSlowCheckpoints runs switchovers, restarts and stops whose checkpoints are slow or stalled.
func TestSlowCheckpoints(t *testing.T) {
	holds(t, count(t, 100, 5000), sim.Options{Focus: []string{"slow-checkpoint"}})
}

// TestPrewarm runs switchovers and failovers while standbys load pages slowly or hang.
func TestPrewarm(t *testing.T) {
	o := sim.Options{Prewarm: true, Focus: []string{"switchover", "failover", "kill", "kill-postgres", "stop"}}
	holds(t, count(t, 100, 5000), o)
}

// TestBrokenServers runs servers that fail to start or crash after each start, and are eventually fixed.
func TestBrokenServers(t *testing.T) {
	seeds := count(t, 200, 10_000)
	o := sim.Options{Focus: []string{"break", "kill-postgres", "switchover", "kill"}}
	holds(t, seeds, o)
}

// TestSynchronous fails leaders in the synchronous modes. No acknowledged commit may be lost.
func TestSynchronous(t *testing.T) {
	seeds := count(t, 50, 2500)
	for _, mode := range []string{"synchronous_mode=quorum", "synchronous_mode=on",
		"synchronous_mode=quorum synchronous_mode_strict=true synchronous_node_count=2",
		"synchronous_mode=on synchronous_mode_strict=true"} {
		o := sim.Options{Synchronous: mode, Only: true, ReliableDCS: true, NoFailsafe: true, Focus: []string{"kill", "kill-agent",
			"kill-postgres", "freeze", "freeze-node", "cut", "cut-dcs", "cut-pair", "slow-wal", "switchover", "stop",
			"kill-guard", "kill-postmaster", "lose-reply"}}
		holds(t, seeds, o)
	}
}

// TestEarlyFailover does the same with leaders that stay alive and are replaced before their lease expires.
func TestEarlyFailover(t *testing.T) {
	seeds := count(t, 50, 2500)
	for _, mode := range []string{"synchronous_mode=quorum", "synchronous_mode=on",
		"synchronous_mode=quorum synchronous_node_count=2",
		"synchronous_mode=quorum synchronous_mode_strict=true"} {
		o := sim.Options{Synchronous: mode + " early=on", Only: true, ReliableDCS: true, Focus: []string{"kill", "kill-agent",
			"kill-postgres", "freeze", "freeze-node", "cut", "cut-dcs", "cut-pair", "slow-dcs", "slow-wal",
			"switchover", "stop", "kill-guard", "kill-postmaster", "lose-reply", "drift", "ttl"}}
		holds(t, seeds, o)
	}
}

// TestSites loses sites and the links between them in each cross-site mode. No acknowledged commit may be lost, and with
// remote_only in strict mode each must be in two sites.
func TestSites(t *testing.T) {
	seeds := count(t, 10, 500)
	for _, c := range []struct{ crossSite, mode string }{
		{"remote_only", "quorum synchronous_mode_strict=true"},
		{"remote_only", "on synchronous_mode_strict=true"},
		{"remote_only", "quorum synchronous_node_count=2"},
		{"local_only", "quorum synchronous_mode_strict=true"},
		{"prefer_local", "on"},
		{"prefer_remote", "quorum"},
		{"balanced", "on synchronous_node_count=2"},
	} {
		holds(t, seeds, sim.Options{CrossSite: c.crossSite, Synchronous: "early=on synchronous_mode=" + c.mode, Only: true,
			ReliableDCS: true, Focus: []string{"lose-site", "kill", "kill-agent", "kill-postgres", "freeze", "cut-pair",
				"slow-wal", "switchover", "stop", "lose-reply"}})
	}
}

// TestCrashFailover crashes primaries that have much WAL to replay.
func TestCrashFailover(t *testing.T) {
	seeds := count(t, 50, 2500)
	holds(t, seeds, sim.Options{Focus: []string{"crash-under-load"}})
	for _, mode := range []string{"synchronous_mode=off", "synchronous_mode=quorum early=on", "synchronous_mode=on"} {
		holds(t, seeds, sim.Options{Synchronous: mode, Only: true, ReliableDCS: true, NoFailsafe: true,
			Focus: []string{"crash-under-load", "slow-wal", "cut-pair"}})
	}
}

// TestStandbyClusters turns clusters into standby clusters for a while, planned and unplanned.
func TestStandbyClusters(t *testing.T) {
	seeds := count(t, 200, 10_000)
	o := sim.Options{Synchronous: "synchronous_mode=off", Only: true, ReliableDCS: true, NoFailsafe: true, Focus: []string{"standby-cluster",
		"kill", "kill-agent", "kill-postgres", "freeze", "cut", "cut-dcs", "cut-pair", "switchover", "stop", "pause",
		"restart-postgres", "lose-reply"}}
	holds(t, seeds, o)
	o.Synchronous = "synchronous_mode=on"
	o.Focus = []string{"standby-cluster", "freeze"}
	holds(t, count(t, 30, 2500), o)
}

// each calls do for the seeds 1 to n on all cores, until it returns false.
func each(n uint64, do func(seed uint64) bool) {
	var next atomic.Uint64
	var stop atomic.Bool
	var wg sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		wg.Go(func() {
			for seed := next.Add(1); seed <= n && !stop.Load(); seed = next.Add(1) {
				if !do(seed) {
					stop.Store(true)
				}
			}
		})
	}
	wg.Wait()
}

// show prints a seed as a minimized scenario with its output.
func show(t *testing.T, r sim.Result, always bool) {
	t.Helper()
	if len(r.Violations) == 0 && !always {
		return
	}
	if len(r.Violations) > 0 && os.Getenv("MINIMIZE") != "0" {
		r.Commands = sim.MinimizeSchedule(r.Commands, r.Violations[0].ID)
	}
	text, violations, err := simcluster.Play(sim.FormatScenario(r), simcluster.Options{Details: true})
	if err != nil {
		t.Errorf("seed %d: %v", r.Seed, err)
		return
	}
	if len(violations) > 0 || len(r.Violations) > 0 {
		t.Errorf("seed %d: %v\n%s", r.Seed, r.Violations, text)
		return
	}
	t.Logf("seed %d passed\n%s", r.Seed, text)
}

// TestDeterminism runs seeds twice and compares the digests of all events.
func TestDeterminism(t *testing.T) {
	each(20, func(seed uint64) bool {
		a, b := sim.Run(seed, sim.Options{}), sim.Run(seed, sim.Options{})
		if a.Hash != b.Hash || a.Events != b.Events {
			t.Errorf("seed %d: %d events with digest %x, then %d with %x", seed, a.Events, a.Hash, b.Events, b.Hash)
		}
		return true
	})
}

// TestReplay checks that a seed's scenario has the same violations as the seed.
func TestReplay(t *testing.T) {
	for seed := uint64(1); seed <= 20; seed++ {
		r := sim.Run(seed, sim.Options{Bug: simcluster.BugNoGuardDeadline})
		again := sim.Replay(r.Commands)
		if fmt.Sprint(r.Violations) != fmt.Sprint(again) {
			t.Errorf("seed %d: %v as a seed, %v as a scenario", seed, r.Violations, again)
		}
	}
}

// TestModelBugs runs each injected bug until an invariant detects it, and prints a table. The short run starts a rare
// bug near a seed that is known to trigger it (the field FirstSeed). If a change of the rules invalidates that seed,
// PROVE=full finds a new one.
func TestModelBugs(t *testing.T) {
	limit := uint64(600)
	if full() {
		limit = 5000
	}
	rows := sim.Bugs()
	lines := make([]string, len(rows))
	var wg sync.WaitGroup
	slots := make(chan struct{}, runtime.GOMAXPROCS(0))
	for i, row := range rows {
		wg.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			id, seeds := find(row, limit)
			row.Bug = ""
			if control := play(row, seeds); id != "" && len(control.Violations) > 0 {
				t.Errorf("seed %d violates %v even without the injected bug %q", seeds, control.Violations, rows[i].Bug)
			}
			row.Bug = rows[i].Bug
			if id == "" {
				t.Errorf("the injected bug %q was not detected in %d seeds; expected: %v", row.Bug, limit,
					row.ExpectedInvariants)
				id = "-"
			}
			lines[i] = fmt.Sprintf("| %-62s | %-4s | %5d |", row.Bug, id, seeds)
		})
	}
	wg.Wait()
	t.Logf("\n| %-62s | %-4s | %5s |\n%s", "injected bug", "rule", "seed", strings.Join(lines, "\n"))
}

func play(row sim.BugCase, seed uint64) sim.Result {
	row.NoFailsafe = !row.Failsafe
	return sim.Run(seed, row.Options)
}

func find(row sim.BugCase, limit uint64) (id string, seed uint64) {
	first := uint64(1)
	if !full() {
		first = max(first, row.FirstSeed)
	}
	for seed := first; seed < first+limit; seed++ {
		r := play(row, seed)
		for _, v := range r.Violations {
			for _, want := range row.ExpectedInvariants {
				if v.ID == want {
					return v.ID, seed
				}
			}
		}
	}
	return "", limit
}

// TestMain makes garbage collection less frequent, because the tests create thousands of small worlds.
func TestMain(m *testing.M) {
	debug.SetGCPercent(800)
	if play := os.Getenv("HUNT"); play != "" { // see TestCodeBugs
		if err := findViolation(play); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}
