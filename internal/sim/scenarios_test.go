package sim_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/sim"
	"github.com/pgregent/pgregent/internal/sim/simcluster"
)

const knownDir = "testdata/known"

func loadKnownFailures(t *testing.T) []sim.KnownFailure {
	known, err := sim.LoadKnownFailures(knownDir)
	require.NoError(t, err)
	return known
}

// TestRegressions replays the schedules that once violated an invariant.
func TestRegressions(t *testing.T) {
	files, err := filepath.Glob("testdata/regressions/*.txt")
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			t.Parallel()
			text, err := os.ReadFile(file)
			require.NoError(t, err)
			r := sim.Replay(sim.ParseCommands(string(text)))
			require.NoError(t, r.Err)
			require.Empty(t, r.Violations, "for details: go run ./internal/sim/explore internal/sim/%s", file)
		})
	}
}

// TestExamples plays the examples of the rows of "Beyond the assumptions". Each must stay within its row and recover. It must
// also still show a violation that the row permits, or need an operator, with its own delays or with others.
func TestExamples(t *testing.T) {
	files, err := filepath.Glob("testdata/beyond/*.txt")
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			t.Parallel()
			text, err := os.ReadFile(file)
			require.NoError(t, err)
			require.Contains(t, string(text), "\nend-faults\nsettle ")
			_, isExample := firstFailure(sim.ParseCommands(string(text)), 300, func(r sim.Result) bool {
				require.NoError(t, r.Err)
				require.Len(t, r.Breaches, 1)
				require.Empty(t, r.Violations, "%s", strings.Join(r.Commands, "\n"))
				return len(r.Permitted) > 0 || len(r.Remedies) > 0
			})
			require.True(t, isExample, "nothing is lost any more; move the file to testdata/regressions, without the word beyond")
		})
	}
}

// TestKnownFailures checks that each known failure still fails as its file says, and that docs/safety.md links to it.
// An unrelated change can shift the random delays that a scenario depends on, so other delays are tried as well.
func TestKnownFailures(t *testing.T) {
	safety, err := os.ReadFile(root + "/docs/safety.md")
	require.NoError(t, err)
	for _, k := range loadKnownFailures(t) {
		t.Run(k.Name, func(t *testing.T) {
			t.Parallel()
			file := knownDir + "/" + k.Name + ".txt"
			if !strings.Contains(string(safety), "(../internal/sim/"+file+")") {
				t.Errorf("docs/safety.md has no link to %s", file)
			}
			text, err := os.ReadFile(file)
			require.NoError(t, err)
			if strings.Contains(string(text), "\n----\n") {
				simcluster.RunForViolations(t, file)
			}
			require.NoError(t, sim.Replay(k.Commands).Err)
			if _, fails := firstFailure(k.Commands, 1000, k.Matches); !fails {
				t.Errorf("%s no longer fails as it says; if the defect is fixed, move the file to testdata/regressions "+
					"and update docs/safety.md", file)
			}
		})
	}
}

// TestExplain checks that a known failure names only failures of its invariant that need all of its commands.
func TestExplain(t *testing.T) {
	dir := t.TempDir()
	write := func(name, header string) {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name+".txt"), []byte(header+"cluster a\n"), 0o600))
	}
	write("general", "# A cause.\n# violates: I1 .* both\n# needs: ^cut\n")
	write("specific", "# A cause.\n# violates: I1 .* both\n# needs: ^cut\n# needs: ^(wipe|roll-back) \n")
	known, err := sim.LoadKnownFailures(dir)
	require.NoError(t, err)
	explain := func(id string, commands ...string) string {
		return sim.MatchKnownFailure(known, sim.Result{Commands: commands, Violations: []simcluster.Violation{{ID: id, What: "a and b both"}}})
	}
	require.Equal(t, "general", explain("I1", "cut a", "run 1s"))
	require.Equal(t, "specific", explain("I1", "cut a", "wipe b"))
	require.Empty(t, explain("I1", "wipe b"))
	require.Empty(t, explain("I10", "cut a"))

	write("everything", "# A cause.\n# violates: I1\n")
	_, err = sim.LoadKnownFailures(dir)
	require.ErrorContains(t, err, "everything.txt")
}
