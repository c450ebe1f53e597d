package fence

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// A server can keep logging while its log hangs, here as a FIFO without a reader. The newest output is kept.
func TestLogRelayWithHungFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	require.NoError(t, unix.Mkfifo(path, 0o600))
	pipe, done, err := startLogRelay(path)
	require.NoError(t, err)
	_, err = io.WriteString(pipe, strings.Repeat("x", 3*logPipeSize)+"last\n")
	require.NoError(t, err)
	require.NoError(t, pipe.Close())
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	<-done
	require.Contains(t, string(text[:100]), "dropped")
	require.True(t, strings.HasSuffix(string(text), "last\n"))
}
