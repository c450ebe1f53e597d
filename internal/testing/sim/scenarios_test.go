package sim_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/testing/sim"
)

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
			require.Empty(t, r.Violations, "for details: go run ./internal/testing/sim/explore internal/testing/sim/%s", file)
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
