package backups

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/testing/testserver/s3server"
	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/test/internal/initrig"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestS3 takes three members with a repository in S3 through wrong credentials, a server that hangs, and a restore.
func TestS3(t *testing.T) {
	s3 := s3server.Start(t)
	c := newCluster(t, 2)
	// The PATH of pg3 has links to all programs but pgBackRest, until it is installed there.
	program, err := exec.LookPath("pgbackrest")
	require.NoError(t, err)
	bin, path := linkProgramsExcept(t, "pgbackrest"), os.Getenv("PATH")
	t.Setenv("PATH", bin)
	c.Join("pg3")
	t.Setenv("PATH", path)
	c.AwaitHealthy()

	const wrongSecret = "wrong-secret-key"
	commandLines := recordCommandLines(t)
	enable := func(secret string) (string, error) {
		options := s3.Options()
		options["s3-key-secret"] = secret
		var lines string
		for name, value := range options {
			lines += name + "=" + value + "\n"
		}
		file := filepath.Join(c.RootDir, "options")
		require.NoError(t, os.WriteFile(file, []byte(lines), 0o600))
		return c.anyMember().Command("backup", "enable", s3.URL("shop"), "--options-file", file, "--force")
	}

	t.Log("A refusal changes nothing.")
	store := openDCS(t, c.Members[0])
	before, err := store.Read(t.Context())
	require.NoError(t, err)
	_, err = enable(s3server.SecretKey)
	require.ErrorContains(t, err, "pg3: pgBackRest is not installed")
	require.NoError(t, os.Symlink(program, filepath.Join(bin, "pgbackrest")))
	_, refusal := enable(wrongSecret)
	t.Log(refusal)
	require.ErrorContains(t, refusal, "check the credentials")
	after, err := store.Read(t.Context())
	require.NoError(t, err)
	was, _ := before.Item("protected")
	is, _ := after.Item("protected")
	require.Equal(t, was, is)
	require.Contains(t, c.run("backup", "list"), "not enabled")

	out, err := enable(s3server.SecretKey)
	require.NoError(t, err, out)
	c.AwaitHealthy()
	secrets := []string{s3server.SecretKey, wrongSecret, strings.TrimSpace(c.run("backup", "key"))}
	snapshot, err := store.Read(t.Context())
	require.NoError(t, err)
	public := map[string]string{"the refusal": refusal.Error(), "show-config": c.run("show-config", "--protected"),
		"backup list": c.run("backup", "list", "--format", "json")}
	for _, item := range snapshot.Items {
		public["the DCS key "+item.Key] = string(item.Value)
	}

	t.Log("The operator learns that the dynamic configuration cannot turn archiving off.")
	change := []string{"-c", c.anyMember().Config, "-s", "postgresql.parameters_primary.archive_mode=off"}
	for _, command := range [][]string{{"edit-config", "--dry-run"}, {"config", "diff"}} {
		out, err := exec.Command(rig.ProgramPath("pgregent"), slices.Concat(command, change)...).CombinedOutput()
		assert.NoError(t, err, "%s", out)
		assert.Contains(t, string(out), "the change of archive_mode has no effect")
	}

	t.Log("A repository that hangs does not block a failover.")
	c.Exec("CREATE TABLE orders AS SELECT 1 AS id")
	failOver := func() (killed *initrig.Member, outage time.Duration) {
		killed = c.AwaitHealthy()
		began := time.Now()
		killed.Kill()
		c.Exec("INSERT INTO orders SELECT max(id) + 1 FROM orders")
		return killed, time.Since(began).Round(100 * time.Millisecond)
	}
	killed, usual := failOver()
	killed.Start()
	c.AwaitHealthy()
	s3.Freeze()
	killed, delayed := failOver()
	t.Logf("writes resumed after %v with a working repository, and after %v with one that hangs", usual, delayed)
	assert.Less(t, delayed, usual+5*time.Second)
	c.Exec("CREATE TABLE a (); SELECT pg_switch_wal(); CREATE TABLE b (); SELECT pg_switch_wal()")
	c.awaitCheck("pg_wal is full in")

	t.Log("The cluster recovers by itself, and a dropped table comes back from S3.")
	s3.Thaw()
	killed.Start()
	leader := c.AwaitHealthy()
	leader.AwaitValue("SELECT count(*) FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready'", "0")
	c.awaitBackups("the archive has no gap", func(s backup.Status) bool {
		return s.RepositoryError == "" && len(s.Ranges) == 1 && len(s.Defects) == 0
	})
	c.Exec("DROP TABLE orders")
	file := filepath.Join(c.RootDir, "orders.sql")
	c.run("restore", "--before-drop", "orders", "--output", file)
	c.run("restore", "--load", file)
	leader.AwaitValue("SELECT sum(id) FROM orders", "6")

	public["the command lines"] = commandLines()
	require.Contains(t, public["the command lines"], "archive-push")
	for _, m := range c.Members {
		public["the log of "+m.Name] = m.Log()
		for _, name := range filesIn(t, m.Dir, "*.log") {
			text, _ := os.ReadFile(name) // It may have been rotated.
			public[name] = string(text)
		}
	}
	for place, text := range public {
		for _, secret := range secrets {
			assert.False(t, strings.Contains(text, secret), "%s is in %s", secret, place)
		}
	}
}

// linkProgramsExcept returns a directory with links to all programs in PATH but one.
func linkProgramsExcept(t *testing.T, name string) string {
	bin := t.TempDir()
	for _, dir := range filepath.SplitList(os.Getenv("PATH")) {
		entries, _ := os.ReadDir(dir)
		for _, e := range entries {
			if e.Name() != name {
				_ = os.Symlink(filepath.Join(dir, e.Name()), filepath.Join(bin, e.Name())) // The first directory wins.
			}
		}
	}
	return bin
}

// recordCommandLines samples the arguments of all processes until stop is called, which returns them.
func recordCommandLines(t *testing.T) (stop func() string) {
	ctx, cancel := context.WithCancel(t.Context())
	result := make(chan string, 1)
	go func() {
		seen := map[string]bool{}
		tick := time.NewTicker(200 * time.Millisecond)
		defer tick.Stop()
		for ; ctx.Err() == nil; <-tick.C {
			names, _ := filepath.Glob("/proc/[0-9]*/cmdline")
			for _, name := range names {
				text, _ := os.ReadFile(name) // The process may have exited.
				seen[string(text)] = true
			}
		}
		result <- fmt.Sprint(seen)
	}()
	return func() string {
		cancel()
		return <-result
	}
}
