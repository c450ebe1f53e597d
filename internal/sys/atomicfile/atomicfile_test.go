//go:build unix

package atomicfile

import (
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/require"
)

func TestUpdate(t *testing.T) {
	name := filepath.Join(t.TempDir(), "file")
	for _, step := range []struct {
		text    string
		mode    fs.FileMode
		changed bool
	}{{"a", 0o600, true}, {"a", 0o600, false}, {"a", 0o640, true}, {"b", 0o640, true}} {
		changed, err := WriteIfChanged(name, []byte(step.text), step.mode)
		require.NoError(t, err)
		require.Equal(t, step.changed, changed, "%+v", step)
		require.True(t, hasContents(name, []byte(step.text)))
		info, err := os.Stat(name)
		require.NoError(t, err)
		require.Equal(t, step.mode, info.Mode())
	}

	missing := filepath.Join(name+"-missing", "file")
	_, err := WriteIfChanged(missing, nil, 0o600)
	require.ErrorIs(t, err, fs.ErrNotExist)
	require.EqualError(t, err, "write "+missing+": no such file or directory")
}

func TestFailedWriteLeavesOnlyTheOldFile(t *testing.T) {
	dir := t.TempDir()
	name := filepath.Join(dir, "file")
	require.NoError(t, Write(name, []byte("old"), 0o600))
	truncated := io.MultiReader(strings.NewReader("new"), iotest.ErrReader(io.ErrUnexpectedEOF))
	require.ErrorIs(t, WriteFrom(name, truncated, 0o600), io.ErrUnexpectedEOF)
	require.True(t, hasContents(name, []byte("old")))
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Len(t, entries, 1)
}
