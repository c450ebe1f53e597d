package backups

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/initrig"
)

// TestRestoreDiskSnapshot returns to a snapshot of a running primary, with the settings that docs/tasks/restore.md gives.
func TestRestoreDiskSnapshot(t *testing.T) {
	c := newClusterWithBackups(t, 1)
	m := c.Members[0]
	data, snapshot := filepath.Join(m.Dir, "data"), filepath.Join(c.RootDir, "snapshot")
	c.awaitIdle()
	c.Exec("CREATE TABLE t AS SELECT 'kept' AS note")
	signal := func(s syscall.Signal) {
		for _, pid := range m.PIDs() {
			_ = syscall.Kill(pid, s)
		}
	}
	signal(syscall.SIGSTOP)
	out, err := exec.Command("cp", "-a", data, snapshot).CombinedOutput()
	signal(syscall.SIGCONT)
	require.NoError(t, err, string(out))
	c.AwaitHealthy()
	c.Exec("INSERT INTO t VALUES ('mistake')")
	c.Exec("SELECT pg_switch_wal()")
	m.Stop()

	page, err := os.ReadFile("../../../docs/tasks/restore.md")
	require.NoError(t, err)
	_, section, _ := strings.Cut(string(page), "\n## Restore a disk snapshot\n")
	section, _, _ = strings.Cut(section, "\n## ")
	settings := regexp.MustCompile(`(?m)^    \w+ = .*\n`).FindAllString(section, -1)
	require.NotEmpty(t, settings)
	require.NoError(t, os.RemoveAll(data))
	require.NoError(t, os.Rename(snapshot, data))
	require.NoError(t, os.WriteFile(data+"/postgresql.auto.conf", []byte(strings.Join(settings, "")), 0o600))
	require.NoError(t, os.WriteFile(data+"/recovery.signal", nil, 0o600))
	m.Start()

	m.AwaitValue("SELECT pg_get_wal_replay_pause_state()", "paused")
	require.True(t, initrig.Await(func() bool {
		list, _ := m.Command("list")
		return regexp.MustCompile(`failover\s+--candidate\s+pg1`).MatchString(list)
	}))
	m.Run("failover", "--candidate", "pg1", "--force", "--accept-data-loss")
	c.Exec("INSERT INTO t VALUES ('restored')")
	m.AwaitValue("SELECT string_agg(note, ' ' ORDER BY note) FROM t", "kept restored")
}
