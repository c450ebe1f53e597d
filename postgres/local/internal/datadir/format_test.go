package datadir

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/format/versioned"
)

func TestCheckFormat(t *testing.T) {
	d := &Dir{StateDir: filepath.Join(t.TempDir(), "state")}
	require.NoError(t, d.CheckStateFormat(), "a new directory")

	require.NoError(t, d.WriteMarker(RewindMarker, ""))
	path := filepath.Join(d.StateDir, formatFile)
	require.FileExists(t, path)
	require.NoError(t, d.CheckStateFormat())

	require.NoError(t, os.WriteFile(path, []byte(`{"format":2}`), 0o600))
	require.ErrorIs(t, d.CheckStateFormat(), versioned.ErrUnsupported)
}
