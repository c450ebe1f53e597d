//go:build linux

package fsutil

import (
	"io/fs"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
)

// TestWriteErrorIsStable checks that the error for an unwritable file is the same each time.
func TestWriteErrorIsStable(t *testing.T) {
	path := filepath.Join(t.TempDir(), "missing", "file")
	_, first := atomicfile.WriteIfChanged(path, nil, 0o600)
	_, second := atomicfile.WriteIfChanged(path, nil, 0o600)
	require.ErrorIs(t, first, fs.ErrNotExist)
	require.Equal(t, first.Error(), second.Error())
}
