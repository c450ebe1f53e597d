package e2e

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// backRest is a cluster with a local pgBackRest repository.
type backRest struct {
	restorer
	conf     string
	baseline int64 // number of transactions in the baseline measurement of the load
}

// newBackRest creates a three-member cluster and starts two members. Archiving is off until archiveFromNow.
func newBackRest(t *testing.T) backRest {
	t.Helper()
	dir := t.TempDir()
	b := backRest{conf: filepath.Join(dir, "pgbackrest.conf")}
	// archive_command runs in the data directory, so $PWD gives each member its own path.
	b.restorer = restorer{t: t, archive: filepath.Join(dir, "archives"), Cluster: rig.New(t, rig.Options{PGVersion: "15",
		Nodes: 3, BootstrapDCS: fastConfig, Parameters: []string{`archive_mode: "on"`, "archive_command: " +
			strconv.Quote(fmt.Sprintf("test ! -e %s/archives || pgbackrest --config=%s --stanza=demo --pg1-path=$PWD archive-push %%p",
				dir, b.conf))}})}
	first := b.Nodes[0]
	require.NoError(t, os.WriteFile(b.conf, []byte(fmt.Sprintf(`[global]
repo1-path=%[1]s/repo
lock-path=%[1]s/lock
log-path=%[1]s
spool-path=%[1]s
compress-type=lz4
process-max=2
start-fast=y
[demo]
pg1-path=%[2]s
pg1-socket-path=%[3]s
pg1-port=%[4]d
pg1-user=postgres
`, dir, first.DataDir, b.RootDir, first.PGPort)), 0o600))
	first.Start()
	rig.Eventually(t, 30*time.Second, "the member is the leader", first.IsPrimary)
	b.Nodes[1].Start()
	rig.Eventually(t, 30*time.Second, "the replica streams", b.Nodes[1].IsStreaming)
	return b
}

func (b backRest) pgbackrest(args ...string) {
	b.t.Helper()
	args = append([]string{"--config=" + b.conf, "--stanza=demo"}, args...)
	out, err := exec.Command("pgbackrest", args...).CombinedOutput()
	require.NoError(b.t, err, "%s", out)
}

func (b backRest) archiveFromNow() {
	b.t.Helper()
	b.pgbackrest("stanza-create")
	require.NoError(b.t, os.Mkdir(b.archive, 0o700))
}

// fill creates a table of about size bytes that compresses by half. Autovacuum is off so as not to disturb
// measurements.
func (b backRest) fill(size int) {
	b.t.Helper()
	const seeds = 10000 // rows of 1 kB
	l := b.AwaitLeader()
	b.sql(l, "CREATE TABLE t (id int PRIMARY KEY, n int, fill text) WITH (fillfactor = 90, autovacuum_enabled = off)")
	b.sql(l, "ALTER TABLE t ALTER fill SET STORAGE PLAIN")
	b.sql(l, fmt.Sprintf(`CREATE TABLE seed AS SELECT g AS id, (SELECT string_agg(md5(g::text || i), '') FROM generate_series(1, 31) i)
		AS fill FROM generate_series(1, %d) g`, seeds))
	b.sql(l, fmt.Sprintf("INSERT INTO t SELECT (turn - 1) * %d + id, 0, substr(fill, turn) || left(fill, turn - 1) FROM generate_series(1, %d) turn, seed",
		seeds, size/1000/seeds))
}

// methods configures a member with a single create_replica_methods entry.
func (b backRest) methods(d *rig.Node, name string) {
	d.WriteConfig(fmt.Sprintf("  create_replica_methods: [%s]\n  pgbackrest: {stanza: demo, config: %s}\n", name, b.conf))
}

// cost is the load that creating a replica puts on the leader.
type cost struct {
	took        time.Duration
	calls, disk int64   // bytes read by the leader, in total and from disk
	slowed      float64 // throughput relative to the baseline
}

// join creates a replica with the named method under load, measures the cost, and removes the replica again.
func (b backRest) join(d *rig.Node, name string, l *load) cost {
	b.t.Helper()
	leader := b.AwaitLeader()
	b.methods(d, name)
	dropPageCache(b.t, leader.DataDir, filepath.Dir(b.conf))
	b.sql(leader, "CHECKPOINT")
	before := l.sampleIO(leader)
	rig.Eventually(b.t, 5*time.Minute, "baseline load", func() bool {
		return l.count() >= before.done+b.baseline
	})
	began := l.sampleIO(leader)
	d.Start()
	rig.Eventually(b.t, time.Hour, "the replica streams", d.IsStreaming)
	at := b.sql(leader, "SELECT pg_current_wal_lsn()::text")
	rig.Eventually(b.t, time.Minute, "the replica has caught up", func() bool {
		return b.sql(d, "SELECT pg_last_wal_replay_lsn() >= '"+at+"'") == "true"
	})
	ended := l.sampleIO(leader)
	d.Stop()
	b.remove(d)
	baseline, joined := began.since(before), ended.since(began)
	share := float64(joined.done) / float64(baseline.done)
	return cost{took: joined.at, calls: joined.calls - int64(share*float64(baseline.calls)),
		disk:   joined.disk - int64(share*float64(baseline.disk)),
		slowed: joined.rate() / baseline.rate()}
}

func (b backRest) remove(d *rig.Node) {
	for _, dir := range []string{"", ".old"} { // keep the state directory
		require.NoError(b.t, os.RemoveAll(d.DataDir+dir))
	}
}

// TestBackRest creates replicas and a new cluster from a pgBackRest repository, while the leader is under load and
// while it fails. SIZE is the data size in MB and TIMES the number of measurements per method.
func TestBackRest(t *testing.T) {
	size, times := number(t, "SIZE", 100), number(t, "TIMES", 1)
	b := newBackRest(t)
	b.fill(size << 20)
	b.archiveFromNow()
	b.pgbackrest("backup")
	b.baseline = int64(100 + size)
	l := startLoad(b.Cluster, number(t, "SESSIONS", 2),
		"UPDATE t SET n = n + 1 WHERE id = (SELECT 1 + floor(5000 * random())::int)")

	t.Run("Cost", func(t *testing.T) {
		b.t = t
		b.measure(l, size, times)
	})
	t.Run("ReplicaThroughAFailover", func(t *testing.T) {
		b.t = t
		b.losesLeader()
	})
	t.Run("ClusterThroughAFailover", func(t *testing.T) {
		b.t = t
		b.copyLosesLeader()
	})
}

// measure creates a replica with each method in turn.
func (b backRest) measure(l *load, size, times int) {
	t := b.t
	t.Helper()
	costs := map[string][]cost{}
	for range times {
		for _, name := range []string{"basebackup", "pgbackrest"} {
			c := b.join(b.Nodes[2], name, l)
			t.Logf("%-10s took %5.1f s; the leader read an additional %5d MB, %5d MB from disk; throughput %3.0f %%",
				name, c.took.Seconds(), c.calls>>20, c.disk>>20, 100*c.slowed)
			costs[name] = append(costs[name], c)
		}
	}
	read := func(c cost) int64 { return c.calls }
	base, back := costs["basebackup"], costs["pgbackrest"]
	require.Greater(t, median(base, read), int64(size)<<20, "a base backup must read all data, or the measurement is broken")
	const last = 32 << 20 // allowance for WAL not yet archived, independent of the size
	require.Less(t, median(back, read), median(base, read)/10+last)
	took := func(c cost) int64 { return int64(c.took) }
	t.Logf("pgBackRest took %.2f times as long as pg_basebackup", float64(median(back, took))/float64(median(base, took)))
}

func median(all []cost, of func(cost) int64) int64 {
	var values []int64
	for _, c := range all {
		values = append(values, of(c))
	}
	slices.Sort(values)
	return values[len(values)/2]
}

// losesLeader kills the leader while a replica is being restored.
func (b backRest) losesLeader() {
	t, lost, d := b.t, b.AwaitLeader(), b.Nodes[2]
	b.sql(lost, "CREATE TABLE m AS SELECT 'first' AS what")
	b.methods(d, "pgbackrest")
	d.Start()
	b.beingRestored(d.DataDir + ".new-*")
	lost.KillMachine()
	t.Logf("failover, until the replica streams from the new leader: %v", rig.Eventually(t, 10*time.Minute, "the replica streams", func() bool {
		l := b.Leader()
		return l != nil && l != lost && d.IsStreaming()
	}))
	rig.Eventually(t, time.Minute, "the replica has replayed the table", func() bool {
		return b.sql(d, "SELECT (to_regclass('m') IS NOT NULL)::text") == "true"
	})
	require.Equal(t, "first", b.sql(d, "SELECT what FROM m"))
	log, err := os.ReadFile(d.LogPath())
	require.NoError(t, err)
	_, last, _ := strings.Cut(string(log[bytes.LastIndex(log, []byte("starting pgregent")):]), "\n")
	require.Equal(t, 1, strings.Count(last, "task started member=pg3 task=clone"), "the backup must not be restored twice: %s", last)
	lost.Start()
	b.AwaitHealthy(time.Minute)
}

// beingRestored waits until pgBackRest has started restoring into dir.
func (b backRest) beingRestored(dir string) {
	b.t.Helper()
	rig.Eventually(b.t, time.Minute, "the restore starts", func() bool {
		found, _ := filepath.Glob(dir + "/base/*/*")
		return len(found) > 0
	})
}

// copyLosesLeader bootstraps a new cluster by point-in-time recovery to after the first failover, and kills the
// source's new leader meanwhile.
func (b backRest) copyLosesLeader() {
	t, l := b.t, b.AwaitLeader()
	b.sql(l, "INSERT INTO m VALUES ('second')")
	at := b.sql(l, "SELECT clock_timestamp()::text")
	b.sql(l, "INSERT INTO m VALUES ('late')")
	last := b.sql(l, "SELECT pg_walfile_name(pg_switch_wal())")
	rig.Eventually(t, time.Minute, "the WAL is archived", func() bool {
		return b.sql(l, "SELECT coalesce(last_archived_wal, '') >= '"+last+"' FROM pg_stat_archiver") == "true"
	})
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 1, BootstrapDCS: fastConfig, Scope: "copy"})
	d := c.Nodes[0]
	d.ReplaceInConfig("  initdb:", fmt.Sprintf("  method: pgbackrest\n  pgbackrest: {stanza: demo, config: %s, target_time: %q}\n  initdb:",
		b.conf, at))
	d.Start()
	b.beingRestored(d.DataDir)
	l.KillMachine()
	t.Logf("the new cluster has a leader after %v", rig.Eventually(t, 10*time.Minute, "the member is the leader",
		d.IsPrimary))
	require.Equal(t, "first second", b.sql(d, "SELECT string_agg(what, ' ' ORDER BY what) FROM m"))
}
