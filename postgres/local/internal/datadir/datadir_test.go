//go:build linux

package datadir

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
)

func TestMissingParts(t *testing.T) {
	c := Control{catalogVersion: 7, Control: postgres.Control{CatalogMajor: 15}}
	for name, content := range map[string]string{
		"pg_wal": "archive_status", "pg_tblspc/16384": "PG_15_7", "base": "1", "base/5": "1259", "pg_xact": "0000",
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			disk := filepath.Join(t.TempDir(), "disk")
			require.NoError(t, os.MkdirAll(filepath.Join(disk, content), 0o700))
			require.NoError(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700))
			require.NoError(t, os.Symlink(disk, filepath.Join(dir, name)))
			require.Empty(t, DescribeMissingParts(dir, c))

			require.NoError(t, os.Rename(filepath.Join(disk, content), filepath.Join(disk, "lost+found")))
			require.Contains(t, DescribeMissingParts(dir, c), disk, "a new file system")
			backup := c
			backup.BackupLabel = true
			require.Equal(t, name == "pg_wal", DescribeMissingParts(dir, backup) == "", "only a backup's WAL may be empty")

			require.NoError(t, os.RemoveAll(disk))
			require.Contains(t, DescribeMissingParts(dir, backup), disk, "a dangling link")
		})
	}
}

// An error while checking a marker is no evidence of an interrupted rewind or clone, which would get the data replaced.
func TestUnreadableMarkerIsNotAnInterruption(t *testing.T) {
	d := &Dir{Path: t.TempDir(), StateDir: filepath.Join(t.TempDir(), "state")}
	require.NoError(t, os.Symlink("state", d.StateDir)) // Every access fails with ELOOP.
	state, problem, _ := d.State()
	require.Equal(t, postgres.DataUnknown, state, problem)
}
