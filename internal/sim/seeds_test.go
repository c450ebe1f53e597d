package sim_test

import (
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/pgregent/pgregent/internal/sim"
)

// full reports whether the long form of the tests was requested with PROVE=full.
func full() bool { return os.Getenv("PROVE") == "full" }

// envNumber returns the value of an environment variable, and whether it is set.
func envNumber(t *testing.T, name string) (uint64, bool) {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return 0, false
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		t.Fatalf("%s=%q is not a number", name, text)
	}
	return n, true
}

// count returns the number of seeds to run: SEEDS if it is set, long with PROVE=full, and short otherwise.
func count(t *testing.T, short, long uint64) uint64 {
	t.Helper()
	if n, ok := envNumber(t, "SEEDS"); ok {
		return n
	}
	if full() {
		return long
	}
	return short
}

// failedSeeds returns the seeds that testdata/failed_seeds.txt lists for the running test.
func failedSeeds(t *testing.T) []uint64 {
	t.Helper()
	list, err := os.ReadFile("testdata/failed_seeds.txt")
	if err != nil {
		t.Fatal(err)
	}
	var seeds []uint64
	for line := range strings.Lines(string(list)) {
		fields := strings.Fields(line)
		if len(fields) < 2 || fields[0] != t.Name() {
			continue
		}
		seed, err := strconv.ParseUint(fields[1], 10, 64)
		if err != nil {
			t.Fatalf("testdata/failed_seeds.txt: %v", err)
		}
		seeds = append(seeds, seed)
	}
	return seeds
}

// holds checks the invariants for the seeds that once failed, and for the n seeds after SEED_BASE (default 0). It prints
// the first violations as minimized scenarios. With SEED set, it runs only that seed and always prints its scenario.
func holds(t *testing.T, n uint64, o sim.Options) {
	t.Helper()
	if seed, ok := envNumber(t, "SEED"); ok {
		show(t, sim.Run(seed, o), true)
		return
	}
	base, _ := envNumber(t, "SEED_BASE")
	seeds := failedSeeds(t)
	for i := range n {
		seeds = append(seeds, base+1+i)
	}

	const maxScenarios, maxFailures = 3, 20
	var failures atomic.Int64
	each(uint64(len(seeds)), func(i uint64) bool {
		r := sim.Run(seeds[i-1], o)
		if r.Err != nil {
			t.Errorf("seed %d: %v", r.Seed, r.Err)
		}
		if len(r.Violations) == 0 {
			return true
		}
		failed := failures.Add(1)
		if failed <= maxScenarios {
			show(t, r, false)
		} else {
			t.Errorf("seed %d: %s", r.Seed, r.Violations[0])
		}
		return failed < maxFailures
	})
}
