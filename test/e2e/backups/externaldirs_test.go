package backups

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/initrig"
)

const (
	externalTablespace = "space"
	// unrelatedFile is in each location of the tablespace, where another cluster could have its files.
	unrelatedFile = "PG_13_202007201/unrelated"
)

func disksOf(m *initrig.Member) string    { return filepath.Join(m.Dir, "disks") }
func walDirOf(m *initrig.Member) string   { return filepath.Join(disksOf(m), "wal") }
func locationOf(m *initrig.Member) string { return filepath.Join(disksOf(m), "tablespace") }

// externalLinksOf maps the links in a member's data directory to the directories that they should point to.
func externalLinksOf(t testing.TB, m *initrig.Member) map[string]string {
	tablespaces, _ := filepath.Glob(filepath.Join(m.Dir, "data", "pg_tblspc", "*"))
	require.Len(t, tablespaces, 1, m.Name)
	return map[string]string{filepath.Join(m.Dir, "data", "pg_wal"): walDirOf(m), tablespaces[0]: locationOf(m)}
}

// newClusterWithExternalDirs returns a healthy cluster of three members that have pg_wal and externalTablespace outside their
// data directories. Nothing can be created next to those of pg2, as is usual for mount points.
func newClusterWithExternalDirs(t *testing.T) *cluster {
	c := newCluster(t, 3)

	// The members share one file system, so the tablespace is created inside each data directory, and moved from there.
	c.run("edit-config", "--pg", "allow_in_place_tablespaces=on", "--force")
	for _, m := range c.Members {
		m.AwaitValue("SHOW allow_in_place_tablespaces", "on")
	}
	c.Exec("CREATE TABLESPACE " + externalTablespace + " LOCATION ''")
	for _, m := range slices.Backward(c.Members) {
		m.AwaitValue("SELECT count(*) FROM pg_tablespace WHERE spcname = '"+externalTablespace+"'", "1")
		m.Stop()
		require.NoError(t, os.Mkdir(disksOf(m), 0o700))
		for link, dir := range externalLinksOf(t, m) {
			require.NoError(t, os.Rename(link, dir))
			require.NoError(t, os.Symlink(dir, link))
		}
		unrelated := filepath.Join(locationOf(m), unrelatedFile)
		require.NoError(t, os.Mkdir(filepath.Dir(unrelated), 0o700))
		require.NoError(t, os.WriteFile(unrelated, nil, 0o600))
		m.Start()
		c.AwaitHealthy()
	}
	readOnly := disksOf(c.Members[1])
	require.NoError(t, os.Chmod(readOnly, 0o500))
	t.Cleanup(func() { _ = os.Chmod(readOnly, 0o700) })
	return c
}

// requireExternalDirs checks that the members still use their own external directories, and waits until nothing of a copy
// remains in them or next to them.
func (c *cluster) requireExternalDirs() {
	c.T.Helper()
	for _, m := range c.Members {
		for link, dir := range externalLinksOf(c.T, m) {
			target, err := os.Readlink(link)
			require.NoError(c.T, err)
			require.Equal(c.T, dir, target)
		}
		require.FileExists(c.T, filepath.Join(locationOf(m), unrelatedFile))
		var left []string
		require.True(c.T, initrig.Await(func() bool {
			beside, _ := filepath.Glob(filepath.Join(disksOf(m), "*.copies"))
			inside, _ := filepath.Glob(filepath.Join(disksOf(m), "*", "*pgregent-*")) // "pgregent.*" belongs to the archive filter.
			left = append(beside, inside...)
			return len(left) == 0
		}), "left behind: %v", left)
	}
}
