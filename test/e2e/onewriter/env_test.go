package onewriter

import (
	"cmp"
	"math/rand/v2"
	"os"
	"regexp"
	"strconv"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// full reports whether PROVE=full is set.
func full() bool { return os.Getenv("PROVE") == "full" }

// requiredRuns returns the number of valid runs required per scenario.
func requiredRuns(t *testing.T, inFull, inShort int) int {
	t.Helper()
	n := inShort
	if full() {
		n = inFull
	}
	if text := os.Getenv("RUNS"); text != "" {
		var err error
		n, err = strconv.Atoi(text)
		require.NoError(t, err, "RUNS")
	}
	return n
}

// selectedScenarios returns the scenarios that match ONLY, or all if it is unset.
func selectedScenarios(t *testing.T, all []scenario) []scenario {
	t.Helper()
	only, err := regexp.Compile(os.Getenv("ONLY"))
	require.NoError(t, err, "ONLY")
	var out []scenario
	for _, s := range all {
		if only.MatchString(s.name) {
			out = append(out, s)
		}
	}
	return out
}

// seed returns SEED, or a random seed chosen once per process.
var seed = sync.OnceValue(func() uint64 { // printed once, used everywhere
	if n, err := strconv.ParseUint(os.Getenv("SEED"), 10, 64); err == nil {
		return n
	}
	return rand.Uint64() % 1e9
})

// newRand returns a scenario's random source. It depends only on the seed and the name, not on which cluster runs it.
func newRand(name string) *rand.Rand {
	var h uint64
	for _, c := range name {
		h = h*31 + uint64(c)
	}
	return rand.New(rand.NewPCG(seed(), h))
}

// pgVersion returns the PostgreSQL major version to test.
func pgVersion() string { return cmp.Or(os.Getenv("PGREGENT_PG_ONLY"), "15") }
