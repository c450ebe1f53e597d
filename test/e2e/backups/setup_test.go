package backups

import (
	"crypto/sha256"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/postgres/wal"
	"github.com/pgregent/pgregent/test/internal/initrig"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// initWithBackups returns a cluster of one member that init --backup has created, and the file with its key.
func initWithBackups(t *testing.T, options ...string) (c *cluster, keyFile string) {
	t.Helper()
	c = &cluster{Cluster: initrig.New(t)}
	c.repository = filepath.Join(c.RootDir, "repository")
	require.NoError(t, os.Mkdir(c.repository, 0o700))
	first := c.Init("pg1", append([]string{"--backup", c.repository}, options...)...)
	key := c.run("backup", "key")
	require.NotContains(t, first.Output()+first.Log(), strings.TrimSpace(key), "the output is not a terminal")
	keyFile = filepath.Join(c.RootDir, "key")
	require.NoError(t, os.WriteFile(keyFile, []byte(key), 0o600))
	return c, keyFile
}

// awaitTestedFullBackup waits until a full backup of the given timeline or a later one has passed its restore test.
func (c *cluster) awaitTestedFullBackup(from wal.Timeline) backup.Status {
	c.T.Helper()
	return c.awaitBackups("a full backup is tested", func(s backup.Status) bool {
		return slices.ContainsFunc(s.Backups, func(e backup.Entry) bool {
			return e.Base == "" && e.Start.Timeline >= from && !e.TestedAt.IsZero()
		})
	})
}

// switchAndAwaitArchive waits until the primary has archived all of its commits.
func switchAndAwaitArchive(t *testing.T, primary *initrig.Member) {
	t.Helper()
	segment, err := queryColumn[string](t, primary, "SELECT pg_walfile_name(pg_switch_wal())")
	require.NoError(t, err)
	primary.AwaitValue("SELECT count(*) FROM pg_ls_archive_statusdir() WHERE name = '"+segment[0]+".ready'", "0")
}

// hashFiles returns the checksums of the files under dir.
func hashFiles(t *testing.T, dir string) map[string][sha256.Size]byte {
	t.Helper()
	sums := map[string][sha256.Size]byte{}
	require.NoError(t, filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		content, err := os.ReadFile(path)
		sums[path] = sha256.Sum256(content)
		return err
	}))
	return sums
}

// requireRefused runs init or join, and requires that it fails with a message and creates nothing.
func requireRefused(t *testing.T, m *initrig.Member, message string, args ...string) {
	t.Helper()
	_, err := m.Command(slices.Concat(args, m.Options(), []string{"--no-start"})...)
	require.ErrorContains(t, err, message)
	require.NoDirExists(t, m.Dir)
}

// TestSetupRefusesOldBackRest uses Debian 12's pgBackRest, which predates PostgreSQL 17.
func TestSetupRefusesOldBackRest(t *testing.T) {
	c, systemPath := initrig.New(t), os.Getenv("PATH")
	c.BinDir = postgrestest.BinDir(t, "17")
	repository := filepath.Join(c.RootDir, "repository")
	require.NoError(t, os.Mkdir(repository, 0o700))
	t.Setenv("PATH", filepath.Dir(os.Getenv("PGREGENT_PGBACKREST"))+":"+systemPath)
	c.Init("pg1", "--backup", repository, initrig.CommitAlone)

	t.Setenv("PATH", systemPath)
	other := c.NewMember("pg2")
	requireRefused(t, other, backup.ErrToolTooOld.Error(), "join", c.Token)
	requireRefused(t, other, backup.ErrToolTooOld.Error(), "init", "--backup", repository+"-new")
}

func TestRestoreLostCluster(t *testing.T) {
	c, keyFile := initWithBackups(t, "--cluster", "shop", "--backup-clone-from-repository", initrig.CommitAlone,
		"--set", "postgresql.parameters.work_mem=5MB",
		"--set", "postgresql.parameters.shared_preload_libraries=auto_explain", "--set", "postgresql.parameters.max_prepared_transactions=2")
	pg1 := c.Members[0]
	pg1.AwaitValue("SHOW archive_mode", "on")
	c.Exec("CREATE TABLE orders AS SELECT 1 AS id; CREATE ROLE app LOGIN PASSWORD 'kept'")
	c.awaitTestedFullBackup(1)
	pg2 := c.Join("pg2")
	witness := c.Join("witness", "--witness")
	c.AwaitHealthy()

	manifests, err := filepath.Glob(c.repository + "/archive/*/*/manifest")
	require.NoError(t, err)
	require.Len(t, manifests, 1)
	staleManifest, err := os.ReadFile(manifests[0])
	require.NoError(t, err)
	pg1.Kill()
	pg2.AwaitValue("SELECT pg_is_in_recovery()", "f")
	failedOverAt := time.Now()
	c.Exec("INSERT INTO orders VALUES (2); CREATE SUBSCRIPTION feed CONNECTION 'host=/nowhere' PUBLICATION p WITH (connect = false); " +
		"ALTER SUBSCRIPTION feed ENABLE")
	c.Exec("BEGIN; INSERT INTO orders VALUES (100); PREPARE TRANSACTION 'open'")
	c.Exec("ALTER SYSTEM SET archive_timeout = '1h'")
	switchAndAwaitArchive(t, pg2)
	c.awaitBackups("the archive has the WAL of both leaders", func(s backup.Status) bool {
		return len(s.Ranges) == 1 && len(s.Defects) == 0 && s.Running == nil && time.Since(s.ArchivedAt) < time.Minute
	})
	password, err := queryColumn[string](t, pg2, "SELECT rolpassword FROM pg_authid WHERE rolname = 'app'")
	require.NoError(t, err)
	pg2.Kill()
	witness.Kill()
	lostAt := time.Now()

	// The cluster is lost before its manifest has the new timeline, and somebody's test restore has archived a later one.
	require.NoError(t, os.WriteFile(manifests[0], staleManifest, 0o600))
	stray := filepath.Join(c.RootDir, wal.Timeline(3).HistoryFileName())
	require.NoError(t, os.WriteFile(stray, []byte("1\t0/3000000\tby hand\n"), 0o600))
	out, err := exec.Command("/bin/sh", pg2.Dir+"/data.pgregent/pgbackrest/pgregent-pgbackrest.sh", "archive-push", stray).CombinedOutput()
	require.NoError(t, err, "%s", out)
	original := hashFiles(t, c.repository)

	restored := c.NewMember("new1")
	restore := []string{"--restore", c.repository, "--key-file", keyFile}
	requireRefused(t, restored, "belongs to another cluster", "init", "--backup", c.repository)
	requireRefused(t, restored, "--key-file", "init", "--restore", c.repository)
	requireRefused(t, restored, "no repository", "init", "--restore", c.repository+"-typo")
	requireRefused(t, restored, "outside the restorable range", slices.Concat([]string{"init", "--to", "2 days ago"}, restore)...)

	restored.Launch(slices.Concat([]string{"init"}, restored.Options(), restore)...)
	rig.Eventually(t, initrig.Timeout, "the backup is being restored", func() bool {
		_, err := os.Stat(restored.Dir + "/data/backup_label")
		return err == nil || !restored.Running()
	})
	restored.Kill()
	require.NoFileExists(t, restored.Config)
	restored.Init(restore...)
	t.Log(restored.Output())
	require.Contains(t, restored.Output(), "interrupted restore")
	require.Contains(t, restored.Output(), "cluster shop")
	_, lastCommit, _ := strings.Cut(restored.Output(), "The last restored commit is from ")
	lastCommit, _, _ = strings.Cut(lastCommit, " UTC")
	lastCommitAt, err := time.Parse(time.DateTime, lastCommit)
	require.NoError(t, err)
	require.WithinRange(t, lastCommitAt, failedOverAt, lostAt)
	require.Contains(t, restored.Output(), "subscriptions are now disabled: feed")
	require.NotEqual(t, pg2.Password("superuser"), restored.Password("superuser"))
	restored.AwaitValue("SELECT sum(id) FROM orders", "3")
	restored.AwaitValue("SELECT rolpassword FROM pg_authid WHERE rolname = 'app'", password[0])
	restored.AwaitValue("SELECT bool_or(subenabled) FROM pg_subscription", "f")
	restored.AwaitValue("SELECT current_setting('work_mem') || ' ' || current_setting('shared_preload_libraries')", "5MB auto_explain")
	c.Exec("COMMIT PREPARED 'open'")
	for range 3 { // The checkpoints would remove the WAL since the restore.
		c.Exec("INSERT INTO orders VALUES (1000); SELECT pg_switch_wal(); CHECKPOINT")
	}
	c.awaitBackups("the repository is read", func(s backup.Status) bool { return s.ReadOnly && len(s.Backups) > 0 })
	_, err = restored.Command("backup", "run")
	require.ErrorContains(t, err, "--original-is-gone")

	joiner := c.NewMember("new2")
	require.NoError(t, os.Rename(c.repository, c.repository+"-unmounted"))
	requireRefused(t, joiner, "not shared", "join", c.Token)
	require.NoError(t, os.Rename(c.repository+"-unmounted", c.repository))
	t.Run("without pgBackRest", func(t *testing.T) {
		t.Setenv("PATH", t.TempDir())
		requireRefused(t, joiner, "pgBackRest is not installed", "join", c.Token)
		requireRefused(t, joiner, "pgBackRest is not installed", "init", "--backup", c.repository+"-new")
	})
	require.Equal(t, original, hashFiles(t, c.repository))

	c.run("backup", "enable", "--original-is-gone", "--force")
	status := c.awaitTestedFullBackup(4)
	require.Len(t, status.Ranges, 1, "the archive continues without a gap")
	require.EqualValues(t, 1, status.Backups[0].Start.Timeline)
	require.Empty(t, status.Backups[0].Unusable)
	require.False(t, slices.ContainsFunc(status.Defects, func(d backup.Defect) bool { return d.Kind == backup.DefectArchiveGap }), status.Defects)

	joiner.StartJoin()
	joiner.AwaitReady()
	joiner.AwaitValue("SELECT sum(id) FROM orders", "3103")
	label, err := os.ReadFile(joiner.Dir + "/data/backup_label.old")
	require.NoError(t, err)
	require.Contains(t, string(label), "pgBackRest", "the replica comes from the repository")
	c.AwaitHealthy()
	require.NotContains(t, c.run("switchover", "--candidate", "new2", "--force"), "never be archived")
	require.Same(t, joiner, c.AwaitHealthy())
	c.run("backup", "test")

	t.Log("The cluster is lost again, and its successor changes its leader before the confirmation.")
	switchAndAwaitArchive(t, joiner)
	restored.Kill()
	joiner.Kill()
	c.Init("third1", restore...)
	c.Exec("INSERT INTO orders VALUES (10000); SELECT pg_switch_wal()")
	leader := c.Join("third2")
	c.AwaitHealthy()
	c.awaitBackups("the repository is read", func(s backup.Status) bool { return s.ReadOnly && len(s.Backups) > 0 })
	require.Contains(t, c.run("switchover", "--candidate", "third2", "--force"), "the WAL that third1 has kept will never be archived")
	require.Same(t, leader, c.AwaitHealthy())
	confirmedAt := time.Now()
	c.run("backup", "enable", "--original-is-gone", "--force")
	status = c.awaitBackups("the times before and after the gap are restorable", func(s backup.Status) bool {
		return len(s.Ranges) == 2 && s.Ranges[1].To.After(confirmedAt) && !s.Untested
	})
	require.True(t, slices.ContainsFunc(status.Defects, func(d backup.Defect) bool {
		return d.Kind == backup.DefectArchiveGap && d.Superseded
	}), status.Defects)
}

// TestBackupAndRestore restores a lost cluster from its first backup and the WAL that it has archived since.
//
//make:ci
func TestBackupAndRestore(t *testing.T) {
	c, keyFile := initWithBackups(t)
	c.awaitBackups("a backup is complete", func(s backup.Status) bool { return len(s.Backups) > 0 })
	c.Exec("CREATE TABLE orders AS SELECT 1 AS id")
	switchAndAwaitArchive(t, c.Members[0])
	c.Members[0].Kill()
	c.Init("new1", "--restore", c.repository, "--key-file", keyFile).AwaitValue("SELECT sum(id) FROM orders", "1")
}

func TestRestoreLostClusterToTime(t *testing.T) {
	c, keyFile := initWithBackups(t)
	pg1 := c.Members[0]
	c.awaitTestedFullBackup(1)
	c.Exec("CREATE TABLE orders AS SELECT 1 AS id")
	before := time.Now()
	c.Exec("DROP TABLE orders")
	switchAndAwaitArchive(t, pg1)
	c.Exec("CREATE TABLE later ()")
	switchAndAwaitArchive(t, pg1)
	pg1.Kill()

	restored := c.Init("new1", "--restore", c.repository, "--key-file", keyFile, "--to", before.Format(time.RFC3339Nano), "--original-is-gone")
	restored.AwaitValue("SELECT sum(id) FROM orders", "1")
	status := c.awaitTestedFullBackup(2)
	require.Empty(t, status.Defects)
	require.True(t, slices.ContainsFunc(status.Ranges, func(r backup.Range) bool { return r.Timeline == 1 && r.To.After(before) }),
		"the discarded commits stay restorable: %+v", status.Ranges)

	t.Log("The original cluster returns, and stops archiving without losing WAL.")
	restored.Stop()
	pg1.Start()
	pg1.AwaitValue("SHOW archive_command", "")
	stored := hashFiles(t, c.repository)
	c.Exec("CREATE TABLE a (); SELECT pg_switch_wal(); CREATE TABLE b (); SELECT pg_switch_wal()")
	c.awaitCheck("repository_taken_over", "another repository", "pg_wal is full in")
	for _, args := range [][]string{{"backup", "enable", "--original-is-gone", "--force"}, {"backup", "run"}, {"restore", "--to", "1 second ago"}} {
		_, err := pg1.Command(args...)
		require.ErrorContains(t, err, "has taken it over")
	}
	require.Equal(t, stored, hashFiles(t, c.repository))
	c.repository += "2"
	require.NoError(t, os.Mkdir(c.repository, 0o700))
	c.enableBackups()
	pg1.AwaitValue("SELECT count(*) FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready'", "0")
}

// TestRestoreWithDamagedBackup damages the latest backup after its restore test, so that only a restore can notice that.
func TestRestoreWithDamagedBackup(t *testing.T) {
	c, keyFile := initWithBackups(t)
	pg1 := c.Members[0]
	c.awaitTestedFullBackup(1)
	damageNewBackup := func() {
		c.run("backup", "run", "--full")
		backups := c.awaitIdle().Backups
		bundle := filepath.Join(c.repository, "backup/pgregent", backups[len(backups)-1].Label, "bundle/1")
		content, err := os.ReadFile(bundle)
		require.NoError(t, err)
		clear(content[len(content)/2:])
		require.NoError(t, os.WriteFile(bundle, content, 0o600))
	}
	c.Exec("CREATE TABLE orders AS SELECT 1 AS id; CREATE TABLE items AS SELECT 1 AS id")
	damageNewBackup()
	c.Exec("DROP TABLE items")
	file := filepath.Join(c.RootDir, "items.sql")
	_, err := pg1.Command("restore", "--before-drop", "items", "--output", file)
	require.ErrorContains(t, err, "pgregent backup test")
	_, err = pg1.Command("backup", "test")
	require.Error(t, err)
	c.run("restore", "--before-drop", "items", "--output", file)
	c.run("restore", "--load", file)

	damageNewBackup()
	c.Exec("INSERT INTO orders VALUES (2)")
	switchAndAwaitArchive(t, pg1)
	pg1.Kill()
	restored := c.Init("new1", "--restore", c.repository, "--key-file", keyFile)
	require.Contains(t, restored.Output(), backup.ErrDamaged.Error())
	restored.AwaitValue("SELECT sum(id) FROM (TABLE orders UNION ALL TABLE items) AS t", "4")
}

// TestBackupsDuringRestoreTest checks that backups do not wait for a restore test, here one whose query never returns.
func TestBackupsDuringRestoreTest(t *testing.T) {
	c, _ := initWithBackups(t, "--backup-test-query", "SELECT pg_sleep(3600) IS NULL")
	var test backup.Job
	c.awaitBackups("the test is checking the copy", func(s backup.Status) bool {
		if s.Running != nil {
			test = *s.Running
		}
		return test.Kind == backup.JobTest && strings.Contains(test.Progress, "checking")
	})
	c.run("backup", "set", "--interval", "10s", "--force")
	c.awaitBackups("the scheduled backup is taken", func(s backup.Status) bool { return len(s.Backups) > 1 })
	require.NotContains(t, c.run("backup", "run", "--full"), "waiting for the "+string(backup.JobTest))
	c.awaitBackups("the same test is still running", func(s backup.Status) bool {
		return s.Running != nil && s.Running.StartedAt.Equal(test.StartedAt)
	})
}

// TestRestoreFromRejectedBackups uses all forms of a restore while every backup fails its restore test.
func TestRestoreFromRejectedBackups(t *testing.T) {
	const warning = "no sound backup reaches the target"
	c, keyFile := initWithBackups(t, "--backup-test-query", "SELECT false")
	pg1 := c.Members[0]
	c.awaitBackups("two backups are rejected", func(s backup.Status) bool {
		return len(s.Backups) == 2 && s.Backups[0].LastResort && s.Backups[1].LastResort
	})
	c.Exec("CREATE TABLE orders AS SELECT 1 AS id")
	before := time.Now().Format(time.RFC3339Nano)
	c.Exec("DROP TABLE orders")

	for _, args := range [][]string{
		{"--before-drop", "orders", "--output", filepath.Join(c.RootDir, "orders.sql")},
		{"--in-place", "--to", before, "--dry-run"},
	} {
		args = append([]string{"restore", "-c", pg1.Config}, args...)
		out, err := exec.Command(rig.ProgramPath("pgregent"), append(args, refusedWith(t, pg1, args...)...)...).CombinedOutput()
		require.NoError(t, err, "%s", out)
		require.Contains(t, string(out), warning)
	}
	pg1.Kill()
	restore := []string{"--restore", c.repository, "--key-file", keyFile, "--to", before}
	restored := c.NewMember("new1")
	requireRefused(t, restored, "--allow-suspect-backup", append([]string{"init"}, restore...)...)
	restored.Init(append(restore, "--allow-suspect-backup")...)
	require.Contains(t, restored.Output(), warning)
	restored.AwaitValue("SELECT sum(id) FROM orders", "1")
}
