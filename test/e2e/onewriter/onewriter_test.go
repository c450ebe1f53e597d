package onewriter

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// clusters is the number of clusters that run in parallel. A run mostly waits.
const clusters = 2

// maxRepeats limits how often an invalid run is repeated. A run is invalid if no write was in progress at the fault,
// which can happen several times in a row on a busy machine.
const maxRepeats = 10

// maxErrors is the number of failed runs after which a scenario is abandoned.
const maxErrors = 3

// TestOneWriter checks that no scenario has an overlap, apart from the in-flight exception.
func TestOneWriter(t *testing.T) {
	prove(t, variantByName(t, os.Getenv("FENCE_MECHANISMS")), clusters, selectedScenarios(t, scenarios()), requiredRuns(t, 20, 1))
}

// TestWithPrivileges runs the scenarios that the optional fencing mechanisms address, with those mechanisms enabled.
func TestWithPrivileges(t *testing.T) {
	for _, f := range []variant{privileged(), pidNamespace()} {
		t.Run(f.name, func(t *testing.T) {
			t.Parallel()
			var some []scenario
			for _, s := range selectedScenarios(t, scenarios()) {
				switch s.name {
				case "A1-agent-killed", "A1-both-killed", "A2-both-frozen", "A4-postmaster-killed",
					"A5-postmaster-frozen-and-cut":
					some = append(some, s)
				}
			}
			prove(t, f, 1, some, requiredRuns(t, 20, 1))
		})
	}
}

// TestOtherStores repeats the test with every DCS other than etcd. The short form runs only the DCS-related scenarios.
func TestOtherStores(t *testing.T) {
	for _, store := range rig.StoreTypes()[1:] {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			f := unprivileged()
			f.name, f.store = store, store
			some := slices.DeleteFunc(selectedScenarios(t, scenarios()), func(s scenario) bool { return !full() && !s.store })
			prove(t, f, 1, some, requiredRuns(t, 5, 1))
		})
	}
}

// prove runs each scenario the given number of times, spread over the clusters, and prints the results. It fails for a
// scenario with an overlap, an error, or too few valid runs.
func prove(t *testing.T, f variant, clusters int, all []scenario, runs int) {
	t.Helper()
	t.Logf("SEED=%d", seed())
	queue := make(chan int, len(all))
	rows := make([]*row, len(all))
	for i := range all {
		// In a PID namespace no process outlives the guard, so the exception does not apply.
		all[i].excepted = all[i].excepted && f.name != pidNamespace().name
		rows[i] = &row{name: all[i].name}
		queue <- i
	}
	close(queue)
	t.Run("clusters", func(t *testing.T) {
		for i := range clusters {
			t.Run(fmt.Sprintf("%s-%d", f.name, i+1), func(t *testing.T) {
				t.Parallel()
				testEnv := newTestbed(t, f.options(t), f)
				for i := range queue {
					testEnv.runs(t, all[i], rows[i], runs)
				}
			})
		}
	})
	t.Logf("%s\n%s", f.name, table(rows))
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			require.Zero(t, r.overlap(), "two nodes acknowledged at the same time")
			require.Empty(t, r.errors)
			require.Len(t, r.outcomes, runs, "valid runs")
			durable := f.strict || f.defaults
			for _, out := range r.outcomes {
				require.False(t, durable && out.lost > 0, "%d acknowledged writes were lost", out.lost)
			}
		})
	}
}

// runs performs the runs of one scenario.
func (f *testbed) runs(t *testing.T, s scenario, r *row, runs int) {
	t.Helper()
	began := time.Now()
	rng := newRand(s.name)
	for len(r.outcomes) < runs && r.repeated < maxRepeats*runs && len(r.errors) < maxErrors {
		out, err := f.runOnce(s, rng)
		switch {
		case err != nil:
			r.errors = append(r.errors, err.Error())
		case !out.counted:
			r.repeated++
		}
		if out.counted || out.overlap > 0 {
			r.outcomes = append(r.outcomes, out)
		}
	}
	t.Logf("%s: %d runs, %d repeated, %d errors, overlap %v, in %v", s.name, len(r.outcomes), r.repeated, len(r.errors),
		r.overlap(), time.Since(began).Round(time.Second))
}

// TestWithoutGuard is the positive control: with a guard that does not fence, each of these hazards must produce an
// overlap. This shows that the suite can detect one.
func TestWithoutGuard(t *testing.T) {
	t.Logf("SEED=%d", seed())
	var hazards []scenario
	for _, s := range selectedScenarios(t, scenarios()) {
		switch s.name {
		case "A1-agent-killed", "A4-postmaster-killed", "A5-postmaster-frozen-and-cut":
			hazards = append(hazards, s)
		case "A2-agent-frozen":
			s.inject = agentFrozenLong
			hazards = append(hazards, s)
		}
	}
	var mu sync.Mutex
	rows := map[string]*row{}
	queue := make(chan scenario, len(hazards))
	for _, s := range hazards {
		queue <- s
	}
	close(queue)
	t.Run("clusters", func(t *testing.T) {
		for i := range clusters {
			t.Run(fmt.Sprintf("unguarded-%d", i+1), func(t *testing.T) {
				t.Parallel()
				f := unguarded()
				testEnv := newTestbed(t, f.options(t), f)
				for s := range queue {
					r := testEnv.untilOverlap(s)
					mu.Lock()
					rows[s.name] = r
					mu.Unlock()
				}
			})
		}
	})
	var list []*row
	for _, s := range hazards {
		list = append(list, rows[s.name])
	}
	t.Logf("without the guard\n%s", table(list))
	for _, r := range list {
		t.Run(r.name, func(t *testing.T) {
			require.NotZero(t, r.overlap(), "no overlap in %d runs, errors: %v", len(r.outcomes)+r.repeated, r.errors)
		})
	}
}

// untilOverlap repeats a scenario until it produces an overlap, at most ten times.
func (f *testbed) untilOverlap(s scenario) *row {
	r := &row{name: s.name}
	rng := newRand(s.name)
	for range 10 {
		out, err := f.runOnce(s, rng)
		if err != nil {
			r.errors = append(r.errors, err.Error())
		}
		if !out.counted && out.overlap == 0 {
			r.repeated++
			continue
		}
		r.outcomes = append(r.outcomes, out)
		if out.overlap > 0 {
			break
		}
	}
	return r
}

// agentFrozenLong freezes the agent for twice the ttl.
func agentFrozenLong(r *run) error {
	r.markFault()
	r.freeze(r.agent())
	rig.Sleep(context.Background(), 2*ttl) // the duration of the fault
	r.thaw(r.agent())
	return nil
}
