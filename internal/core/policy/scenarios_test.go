package policy_test

import (
	"flag"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/testing/sim/simcluster"
)

// The rewrite flag updates the recorded outputs. Package simcluster looks it up by name.
var _ = flag.Bool("rewrite", false, "update the recorded outputs of the scenarios")

// TestScenarios runs the specification: each file in testdata is a scenario for a model cluster. Update the outputs with
// -rewrite, and commit a rewritten file only if you understand every change.
func TestScenarios(t *testing.T) {
	files, err := filepath.Glob("testdata/*.txt")
	require.NoError(t, err)
	require.GreaterOrEqual(t, len(files), 30)
	for _, f := range files {
		t.Run(filepath.Base(f), func(t *testing.T) { simcluster.Run(t, f) })
	}
}
