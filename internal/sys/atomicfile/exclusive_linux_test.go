package atomicfile

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// No file can be created on a full disk, so ReplaceReservingSpace must reuse its two files.
func TestWriteReservedNeedsNoNewFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state.json")
	files := map[uint64]bool{}
	for i := range 20 {
		text := strings.Repeat("x", 200-7*i) // A shorter text must leave no trailing bytes.
		require.NoError(t, ReplaceReservingSpace(path, []byte(text)))
		b, err := os.ReadFile(path)
		require.NoError(t, err)
		require.Equal(t, text, string(b))
		info, err := os.Stat(path)
		require.NoError(t, err)
		files[info.Sys().(*syscall.Stat_t).Ino] = true
	}
	require.Len(t, files, 2)
}
