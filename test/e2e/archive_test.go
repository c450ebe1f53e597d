package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestRestoreToAnyPointInTime changes the leader ten times, every second time by losing it with its disk while archiving
// is broken. An earlier backup must be recoverable to any point in time since (hazard B12). EVERY sets the interval
// between the recovery targets, in seconds.
func TestRestoreToAnyPointInTime(t *testing.T) {
	dir := t.TempDir()
	r := restorer{t: t, archive: filepath.Join(dir, "archive"), backup: filepath.Join(dir, "backup")}
	require.NoError(t, os.Mkdir(r.archive, 0o700))
	gate := filepath.Join(dir, "open")
	require.NoError(t, os.WriteFile(gate, nil, 0o600))
	// The archive_command refuses to overwrite a file, as the PostgreSQL manual recommends.
	r.Cluster = rig.New(t, rig.Options{PGVersion: "15", Nodes: 3,
		BootstrapDCS: "\n    ttl: 4\n    loop_wait: 1\n    retry_timeout: 1",
		Parameters: []string{`archive_mode: "on"`,
			fmt.Sprintf(`archive_command: "test -f %s && test ! -f %[2]s/%%f && cp %%p %[2]s/%%f"`, gate, r.archive)}})
	r.StartAll()
	r.AwaitReady()
	r.sql(r.AwaitLeader(), "CREATE TABLE t (at timestamptz DEFAULT clock_timestamp())")
	r.run("pg_basebackup", "-D", r.backup, "-c", "fast", "-d",
		fmt.Sprintf("host=127.0.0.1 port=%d user=replicator", r.AwaitLeader().PGPort))
	startLoad(r.Cluster, 1, "INSERT INTO t DEFAULT VALUES")
	startLoad(r.Cluster, 1, "SELECT pg_switch_wal(), pg_sleep(0.5)")
	began := time.Now()
	for change := range 10 {
		l := r.AwaitLeader()
		if change%2 == 0 {
			switchTo(t, l, r.OtherNodes(l)[0])
		} else {
			require.NoError(t, os.Remove(gate))
			waits := filepath.Join(l.DataDir, "pg_wal", "archive_status", "*.ready")
			rig.Eventually(t, 20*time.Second, "WAL segments await archiving", func() bool {
				found, _ := filepath.Glob(waits)
				return len(found) >= 3
			})
			l.KillMachine()
			require.NoError(t, os.RemoveAll(l.DataDir))
			rig.Eventually(t, 20*time.Second, "another member is the leader", func() bool { return r.Leader() != nil })
			require.NoError(t, os.WriteFile(gate, nil, 0o600))
			l.Start()
		}
		r.AwaitHealthy(30 * time.Second)
		rig.Eventually(t, time.Minute, "the archive has the WAL that the previous leader had not archived", func() bool {
			return strings.Contains(unwrap(run(t, "list", "-c", l.ConfigFile, "--verbose")), "no gap is known")
		})
	}
	ended := time.Now()
	t.Logf("ten leader changes in %v", ended.Sub(began))

	l := r.AwaitLeader()
	last := r.sql(l, "SELECT pg_walfile_name(pg_switch_wal())")
	rig.Eventually(t, time.Minute, "all WAL is archived", func() bool {
		_, err := os.Stat(filepath.Join(r.archive, last))
		return err == nil
	})
	r.restoreToEvery(time.Duration(number(t, "EVERY", 6))*time.Second, began, ended)
}

// restoreToEvery recovers the backup to successive points in time and compares the data with the cluster's rows up to
// each point.
func (r restorer) restoreToEvery(step time.Duration, from, to time.Time) {
	r.t.Helper()
	l := r.AwaitLeader()
	d := &rig.Node{Cluster: r.Cluster, DataDir: filepath.Join(filepath.Dir(r.backup), "restored"),
		PGPort: postgrestest.FreePort(r.t)}
	r.restore(d, "recovery_target_action = 'pause'", fmt.Sprintf("port = %d", d.PGPort), "archive_mode = off")
	conf := filepath.Join(d.DataDir, "postgresql.auto.conf")
	written, err := os.ReadFile(conf)
	require.NoError(r.t, err)
	r.t.Cleanup(func() { _ = stopServer(r, d) })
	for at := from.Add(step); at.Before(to); at = at.Add(step) {
		moment := at.Format("'2006-01-02 15:04:05.000000-07:00'")
		require.NoError(r.t, os.WriteFile(conf, append(written, "recovery_target_time = "+moment+"\n"...), 0o600))
		start := exec.Command(filepath.Join(r.PGBinDir, "pg_ctl"), "start", "-w", "-D", d.DataDir, "-l", d.DataDir+".log")
		if err := start.Run(); err != nil {
			log, _ := os.ReadFile(d.DataDir + ".log")
			r.t.Fatalf("PostgreSQL did not start: %s", log)
		}
		rig.Eventually(r.t, 30*time.Second, "recovery reaches "+moment, func() bool {
			return r.sql(d, "SELECT pg_get_wal_replay_pause_state()") == "paused"
		})
		// A row's timestamp is slightly earlier than its commit.
		count := "SELECT count(*) FROM t WHERE at < " + moment + "::timestamptz - interval '0.5 s'"
		require.Equal(r.t, r.sql(l, count), r.sql(d, count), moment)
		require.Equal(r.t, "true", r.sql(d, "SELECT coalesce(max(at) <= "+moment+", true) FROM t"), moment)
		require.NoError(r.t, stopServer(r, d))
	}
}

func stopServer(r restorer, d *rig.Node) error {
	return exec.Command(filepath.Join(r.PGBinDir, "pg_ctl"), "stop", "-w", "-m", "fast", "-D", d.DataDir).Run()
}

// TestMemberDownForADay stops a replica while far more WAL is written than its slot retains. The replica must catch up from
// the archive automatically, without being re-cloned.
func TestMemberDownForADay(t *testing.T) {
	archive := t.TempDir()
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 2, BootstrapDCS: fastConfig, Parameters: []string{`archive_mode: "on"`,
		"archive_command: cp %p " + archive + "/%f", "max_slot_wal_keep_size: 32MB", "min_wal_size: 32MB"},
		ExtraConfig: "  recovery_conf: {restore_command: cp " + archive + "/%f %p}\n"})
	c.StartAll()
	c.AwaitReady()
	r := restorer{Cluster: c, t: t, archive: archive}
	l := c.AwaitLeader()
	d := c.OtherNodes(l)[0]
	r.sql(l, "CREATE TABLE t (what int)")
	d.Stop()
	files := number(t, "FILES", 40)
	for i := range files {
		r.sql(l, fmt.Sprintf("INSERT INTO t VALUES (%d)", i))
		r.sql(l, "SELECT pg_switch_wal()")
	}
	r.sql(l, "CHECKPOINT")
	rig.Eventually(t, time.Minute, "the slot is lost, or the agent has already replaced it", func() bool {
		log, _ := os.ReadFile(l.LogPath())
		return strings.Contains(string(log), "it is invalidated") ||
			r.sql(l, "SELECT count(*) FROM pg_replication_slots WHERE wal_status = 'lost'") == "1"
	})
	before, err := os.ReadFile(d.LogPath())
	require.NoError(t, err)
	d.Start()
	took := rig.Eventually(t, 5*time.Minute, "the replica streams", c.Healthy)
	t.Logf("%d WAL segments after %v", files, took)
	require.Equal(t, fmt.Sprint(files), r.sql(d, "SELECT count(*) FROM t"))
	log, err := os.ReadFile(d.LogPath())
	require.NoError(t, err)
	require.NotRegexp(t, "task=(clone|rewind)", string(log[len(before):]))
	rig.Eventually(t, 30*time.Second, "the member's slot retains WAL again", func() bool {
		return r.sql(l, "SELECT wal_status = 'reserved' AND active FROM pg_replication_slots") == "true"
	})
}
