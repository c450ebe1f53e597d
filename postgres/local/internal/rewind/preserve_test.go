package rewind

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
)

func TestFailedPreservationLeavesNoCopies(t *testing.T) {
	r := &Rewinder{dir: &datadir.Dir{Path: t.TempDir(), StateDir: t.TempDir()}}
	require.NoError(t, os.WriteFile(r.dir.Join("a"), nil, 0o600))
	require.ErrorIs(t, r.preserveFilesDuring(t.Context(), []lostFile{{path: "a"}, {path: "absent"}}, "", nil), os.ErrNotExist)
	left, _ := filepath.Glob(filepath.Join(r.dir.StateDir, "*", "*"))
	require.Empty(t, left)
	require.ErrorContains(t, checkSpace(r.dir.StateDir, 1<<60), "free space")
}
