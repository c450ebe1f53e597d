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
	dir := filepath.Join(t.TempDir(), "bin")
	require.NoError(t, os.Mkdir(dir, 0o755))
	require.NoError(t, checkNotControlledByOthers(dir))
	require.NoError(t, os.Chmod(dir, 0o777))
	require.ErrorContains(t, checkNotControlledByOthers(dir), "writable by all")
	require.NoError(t, os.Chmod(dir, 0o755))
	if os.Geteuid() == 0 { // only root can give a directory away
		require.NoError(t, os.Chown(filepath.Dir(dir), 1, 1))
		require.ErrorContains(t, checkNotControlledByOthers(dir), "belongs to another user")
	}
}
