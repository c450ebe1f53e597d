package setup

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestStepNeedsNoUsableTMPDIR(t *testing.T) {
	home := t.TempDir()
	t.Setenv("TMPDIR", filepath.Join(home, "missing"))
	dir, err := createTempDir(filepath.Join(home, "pg1", "data"))
	require.NoError(t, err)
	require.Equal(t, home, filepath.Dir(dir))
}
