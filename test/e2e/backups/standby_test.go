package backups

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBackupFromStandby(t *testing.T) {
	c := newClusterWithBackups(t, 2, "--from-standby")
	c.awaitIdle()
	leader := c.AwaitHealthy()
	standby := c.Members[0]
	if standby == leader {
		standby = c.Members[1]
	}
	// backUp returns the member from which a new backup has read its files.
	backUp := func() string {
		t.Helper()
		c.run("backup", "run")
		log := leader.Log()
		_, from, found := strings.Cut(log[strings.LastIndex(log, "backup complete"):], " from=")
		require.True(t, found, log)
		return strings.Fields(from)[0]
	}
	require.Equal(t, standby.Name, backUp(), leader.Log())
	c.run("backup", "test")

	// A file in place of its directory keeps the standby from starting a server after its restart.
	standby.Stop()
	dirs, err := filepath.Glob(filepath.Join(standby.Dir, "*", "pgbackrest", "open"))
	require.NoError(t, err)
	require.Len(t, dirs, 1)
	require.NoError(t, os.RemoveAll(dirs[0]))
	require.NoError(t, os.WriteFile(dirs[0], nil, 0o600))
	standby.Start()
	require.Equal(t, leader, c.AwaitHealthy())
	require.Equal(t, leader.Name, backUp())
	require.Contains(t, leader.Log(), "failed to back up from a standby")
}
