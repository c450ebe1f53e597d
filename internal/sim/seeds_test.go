package sim_test

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/sim"
)

// Package simcluster looks this flag up by name.
var rewrite = flag.Bool("rewrite", false, "update the list of failing seeds and the recorded outputs of known failures")

const (
	failingSeedsFile   = "testdata/failing_seeds.txt"
	failingSeedsHeader = `# The fixed seeds that run into a known failure: configuration, seed, invariant, and the file in the directory known.
# After a change of the code, update it with: go test ./internal/sim -run TestSeeds -rewrite
`
)

// TestSeeds runs the fixed seeds of every configuration. Exactly those in testdata/failing_seeds.txt must fail. With
// -rewrite it updates that list, which it can do only for failures that a file in testdata/known explains. With -short
// it runs the first third of each configuration's seeds.
func TestSeeds(t *testing.T) {
	require.False(t, *rewrite && testing.Short(), "-rewrite needs all seeds; omit -short")
	known := loadKnownFailures(t)
	text, err := os.ReadFile(failingSeedsFile)
	require.NoError(t, err)
	recorded := slices.DeleteFunc(strings.Split(string(text), "\n"), func(l string) bool { return l == "" || l[0] == '#' })

	var actual []string
	for _, c := range sim.Configurations() {
		if testing.Short() {
			c.Seeds = (c.Seeds + 2) / 3
		}
		want := slices.DeleteFunc(slices.Clone(recorded), func(line string) bool {
			var name string
			var seed uint64
			_, err := fmt.Sscan(line, &name, &seed)
			require.NoError(t, err, "%s: %s", failingSeedsFile, line)
			return name != c.Name || testing.Short() && seed > c.Seeds
		})
		got := want // for a configuration that -run excludes
		t.Run(c.Name, func(t *testing.T) {
			lines := make([]string, c.Seeds)
			each(c.Seeds, func(seed uint64) bool {
				lines[seed-1] = runFixedSeed(t, c, seed, known, want)
				return true
			})
			got = slices.DeleteFunc(lines, func(line string) bool { return line == "" })
			if !*rewrite {
				assert.Equal(t, strings.Join(want, "\n"), strings.Join(got, "\n"),
					"other seeds fail than %s lists; run the test with -rewrite, and review the changes", failingSeedsFile)
			}
		})
		actual = append(actual, got...)
	}
	if *rewrite {
		require.NoError(t, os.WriteFile(failingSeedsFile, []byte(failingSeedsHeader+strings.Join(actual, "\n")+"\n"), 0o644))
	}
}

// runFixedSeed runs a seed and returns its line in the list of failing seeds, or "" if it passes. Minimizing is slow, so
// a seed that fails as recorded is attributed to a known failure again only with -rewrite.
func runFixedSeed(t *testing.T, c sim.Configuration, seed uint64, known []sim.KnownFailure, recorded []string) string {
	r := c.Run(seed)
	assert.NoError(t, r.Err, "seed %d", seed)
	if len(r.Violations) == 0 {
		return ""
	}
	prefix := fmt.Sprintf("%s %d %s ", c.Name, seed, r.Violations[0].ID)
	for _, k := range known {
		if line := prefix + k.Name; !*rewrite && slices.Contains(recorded, line) && k.Matches(r) {
			return line
		}
	}
	r = sim.Minimize(r, func(r sim.Result) bool { return sim.ClearlyMatchesKnownFailure(known, r) })
	name := sim.MatchKnownFailure(known, r)
	if name == "" {
		t.Errorf("seed %d: no known failure explains this scenario:\n# %s\n%s", seed, r.Violations[0],
			strings.Join(r.Commands, "\n"))
		return ""
	}
	return prefix + name
}
