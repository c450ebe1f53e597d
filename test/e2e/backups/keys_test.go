package backups

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/initrig"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// newClusterWithoutKeyFile returns a cluster without members, to whose commands the rig adds nothing.
func newClusterWithoutKeyFile(t *testing.T) *cluster {
	c := &cluster{Cluster: initrig.New(t)}
	c.OmitKeyFile, c.repository = true, filepath.Join(c.RootDir, "repository")
	require.NoError(t, os.Mkdir(c.repository, 0o700))
	return c
}

// runOnTerminal runs pgregent with a pseudoterminal, and returns what that shows.
func runOnTerminal(t *testing.T, args ...string) string {
	t.Helper()
	line := rig.ProgramPath("pgregent") + " " + strings.Join(args, " ")
	script := exec.CommandContext(t.Context(), "script", "--quiet", "--return", "--command", line, os.DevNull)
	script.Env = append(os.Environ(), "SHELL=/bin/sh")
	out, err := script.CombinedOutput()
	require.NoError(t, err, "%s", out)
	return string(out)
}

func TestInitHandsOverBackupKey(t *testing.T) {
	c := newClusterWithoutKeyFile(t)
	pg1 := c.NewMember("pg1")
	args := []string{"init", "--backup", c.repository}
	requireRefused(t, pg1, "--key-file", args...)
	requireRefused(t, pg1, "--key-file", append(args, "--key-file", filepath.Join(c.repository, "key"))...)
	requireRefused(t, pg1, "--key-file", append(args, "--key-file", filepath.Join(c.RootDir, "missing", "key"))...)
	require.Empty(t, filesIn(t, c.repository, "*"))

	shown := runOnTerminal(t, slices.Concat(args, pg1.Options(), []string{"--no-start"})...)
	pg1.Init("--backup", c.repository) // A repeated command needs no terminal.
	require.NotContains(t, c.run("backup", "list", "--format", "json"), "key_unsaved")
	require.Contains(t, shown, strings.TrimSpace(c.run("backup", "key")))
}

func TestEnableHandsOverBackupKey(t *testing.T) {
	c := newClusterWithoutKeyFile(t)
	pg1 := c.Init("pg1")
	enable := []string{"backup", "enable", c.repository, "--force", "--no-wait"}
	for _, format := range []string{"pretty", "json"} {
		_, err := pg1.Command(append(enable, "--format", format)...)
		require.ErrorContains(t, err, "--key-file")
	}
	require.Empty(t, filesIn(t, c.repository, "*"))

	keyFile := filepath.Join(c.RootDir, "key")
	out := c.run(append(enable, "--key-file", keyFile)...)
	key := c.run("backup", "key")
	require.NotContains(t, out, strings.TrimSpace(key))
	stored, err := os.ReadFile(keyFile)
	require.NoError(t, err)
	require.Equal(t, key, string(stored))
	info, err := os.Stat(keyFile)
	require.NoError(t, err)
	require.EqualValues(t, 0o600, info.Mode())

	c.run("backup", "disable", "--force")
	shown := runOnTerminal(t, "backup", "enable", t.TempDir(), "--force", "--no-wait", "-c", pg1.Config)
	require.Contains(t, shown, strings.TrimSpace(c.run("backup", "key")))
}

func TestDisableKeepsBackupKey(t *testing.T) {
	c, _ := initWithBackups(t)
	key := strings.TrimSpace(c.run("backup", "key"))
	c.run("backup", "disable", "--force")
	require.NotEmpty(t, c.FilesRevealing(c.Members[0].Dir+"/data.pgregent/protected.json", key))
	require.Equal(t, []string{c.repository, key}, strings.Fields(c.run("backup", "key", "--former")))
}

// TestDCSBackupRevealsNoKey also restores the file on a machine that has lost everything but its configuration and its data.
func TestDCSBackupRevealsNoKey(t *testing.T) {
	c, keyFile := initWithBackups(t)
	pg1, exported := c.Members[0], t.TempDir()
	key, file := strings.TrimSpace(c.run("backup", "key")), filepath.Join(exported, "main.dcs")
	secrets := append(pg1.Secrets(), key)
	c.run("dcs", "backup", file)
	c.run("report", "--output", filepath.Join(exported, "report.tar.gz"))
	pg1.Stop()
	require.Empty(t, c.FilesRevealing(exported, secrets...))
	for _, dir := range []string{"etcd", "etcd.pgregent"} { // The latter has the hourly snapshots.
		require.Empty(t, c.FilesRevealing(filepath.Join(pg1.Dir, dir), secrets...))
	}

	pg1.Run("dcs", "restore", file, "--force") // The member still knows the key.
	for _, lost := range []string{"pki", "etcd", "etcd.pgregent", "data.pgregent/protected.json"} {
		require.NoError(t, os.RemoveAll(filepath.Join(pg1.Dir, lost)))
	}
	_, err := pg1.Command("dcs", "restore", file, "--force")
	require.ErrorContains(t, err, "--key-file")
	pg1.Run("dcs", "restore", file, "--force", "--key-file", keyFile)
	pg1.Start()
	pg1.AwaitValue("SELECT pg_is_in_recovery()::text", "false") // The restored keys look healthy before the agent has started.
	c.AwaitHealthy()
	require.Equal(t, key, strings.TrimSpace(c.run("backup", "key")))
}

func TestRemovedMemberErasesSecrets(t *testing.T) {
	c, _ := initWithBackups(t)
	pg1, running, stopped := c.Members[0], c.Join("pg2"), c.Join("pg3")
	c.AwaitHealthy()
	secrets := slices.Concat(running.Secrets(), stopped.Secrets(), []string{strings.TrimSpace(c.run("backup", "key"))})
	const exitNotMember = 78
	requireErased := func(m *initrig.Member) {
		t.Helper()
		require.Equal(t, exitNotMember, m.Wait())
		require.Empty(t, c.FilesRevealing(m.Dir, secrets...))
		require.FileExists(t, filepath.Join(m.Dir, "data", "PG_VERSION"))
	}

	stopped.Stop()
	pg1.Run("member", "remove", "pg3", "--force")
	pg1.Run("member", "remove", "pg2", "--force")
	requireErased(running)
	stopped.Start()
	requireErased(stopped)

	running.Start()
	requireErased(running)
	for _, args := range [][]string{{"list"}, {"member", "rejoin", "--server", "127.0.0.1:1"}} {
		_, err := running.Command(args...)
		require.ErrorContains(t, err, "pgregent join")
	}
	_, err := running.Command(slices.Concat([]string{"join", c.Token, "--no-start"}, running.Options())...)
	require.ErrorContains(t, err, "pgregent token create", "the token with which it has joined is spent")
	running.StartJoin()
	running.AwaitReady()
	c.AwaitHealthy()
}
