package upgrade

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBinDirOfAnotherUser(t *testing.T) {
	parent, link := t.TempDir(), filepath.Join(t.TempDir(), "link")
	dir := filepath.Join(parent, "bin")
	require.NoError(t, os.Mkdir(dir, 0o755))
	require.NoError(t, os.Symlink(dir, link))
	resolve := func() error {
		_, err := resolveTrustedDir(link)
		return err
	}
	for _, path := range []string{parent, dir} {
		require.NoError(t, os.Chmod(path, 0o775))
		require.ErrorContains(t, resolve(), "writable by other users")
		require.NoError(t, os.Chmod(path, 0o755))
		require.NoError(t, resolve())
	}
	if os.Geteuid() == 0 { // only root can give a directory away
		require.NoError(t, os.Chown(parent, 1, 1))
		require.ErrorContains(t, resolve(), "belongs to another user")
	}
}
