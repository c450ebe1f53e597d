package initrig

import (
	"bytes"
	"os"
	"path/filepath"

	"github.com/stretchr/testify/require"
)

// InstallRelease does to a member what a package manager does: it replaces the server's files while the server runs. It returns
// the member's bin directory, in which a program that the release lacks stays as it is.
func (m *Member) InstallRelease(releaseBinDir string) (binDir string) {
	t := m.Cluster.T
	t.Helper()
	// PostgreSQL finds its files relative to its real executable. Debian's build expects this path.
	prefix := filepath.Join(m.Cluster.RootDir, "installed-"+m.Name)
	binDir = filepath.Join(prefix, "lib/postgresql/15/bin")
	require.NoError(t, os.MkdirAll(binDir, 0o755))
	link := func(target, path string) {
		require.NoError(t, os.Symlink(target, path+".new"))
		require.NoError(t, os.Rename(path+".new", path))
	}
	link(filepath.Join(releaseBinDir, "../lib"), filepath.Join(binDir, "../lib"))
	link(filepath.Join(releaseBinDir, "../../../../share"), filepath.Join(prefix, "share"))
	programs, err := os.ReadDir(releaseBinDir)
	require.NoError(t, err)
	for _, program := range programs {
		if program.Name() != "postgres" {
			link(filepath.Join(releaseBinDir, program.Name()), filepath.Join(binDir, program.Name()))
		}
	}
	server, err := os.ReadFile(filepath.Join(releaseBinDir, "postgres"))
	require.NoError(t, err)
	// conda-forge's build has the absolute path of its libraries instead, followed by room for a longer one.
	libDir := func(binDir string) []byte {
		padded := make([]byte, 200)
		copy(padded, filepath.Join(binDir, "../lib"))
		return padded
	}
	server = bytes.ReplaceAll(server, libDir(releaseBinDir), libDir(binDir))
	require.NoError(t, os.WriteFile(filepath.Join(binDir, "postgres.new"), server, 0o755))
	require.NoError(t, os.Rename(filepath.Join(binDir, "postgres.new"), filepath.Join(binDir, "postgres")))
	return binDir
}
