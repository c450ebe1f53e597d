package upgrade

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBinDirCandidates(t *testing.T) {
	require.Equal(t, []string{"/opt/2015/pg17/bin", "/usr/lib/postgresql/17/bin", "/usr/pgsql-17/bin"},
		binDirCandidates("/opt/2015/pg15/bin", 15, 17))
	require.Equal(t, []string{"/usr/pgsql-17/bin", "/usr/lib/postgresql/17/bin"}, binDirCandidates("/usr/pgsql-15/bin", 15, 17))
	require.NotContains(t, binDirCandidates("/usr/bin", 15, 17), "/usr/bin")
}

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
