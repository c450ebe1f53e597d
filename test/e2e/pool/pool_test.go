//go:build linux

package pool

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/initrig"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestPrivilegedPool runs pgbench, pgxpool, HikariCP and node-postgres on two application machines, one with the system's
// PgBouncer and one with the newest. The subtests share the cluster, and each of them can also run alone.
func TestPrivilegedPool(t *testing.T) {
	b := newTestbed(t)
	b.run(t, "WithoutPool", b.testWithoutPool)
	for _, planned := range []struct {
		name      string
		operation func(*testing.T, *load)
	}{
		{"Switchovers", b.switchovers},
		{"RollingRestart", b.rollingRestart},
		{"MinorUpgrade", b.minorUpgrade},
		{"StopAndStart", b.stopAndStart},
	} {
		b.run(t, planned.name, func(t *testing.T) {
			l := b.startLoad(t, b.apps...)
			planned.operation(t, l)
			requireExcused(t, l.finish())
		})
	}
	b.run(t, "LeaderLoss", b.testLeaderLoss)
	b.run(t, "FrozenProxy", b.testFrozenProxy)
	b.run(t, "KilledPgBouncer", b.testKilledPgBouncer)
	b.run(t, "KilledProxy", b.testKilledProxy)
}

// TestPrivilegedPoolInMajorUpgrade has a cluster of its own. The newer minor release comes without pg_dump, and an installation that
// mixes the two releases cannot be upgraded.
func TestPrivilegedPoolInMajorUpgrade(t *testing.T) {
	newBin := postgrestest.BinDir(t, "17")
	b := newTestbed(t)
	l := b.startLoad(t, b.apps...)
	t.Log(b.c.Members[0].Run("upgrade", "--to", "17", "--bin-dir", newBin, "--force"))
	for _, m := range b.c.Members {
		m.AwaitValue("SELECT current_setting('server_version_num')::int / 10000", "17")
	}
	requireExcused(t, l.finish())
}

// testWithoutPool is the control. Through a proxy without a pool, every driver must report a failure that the other subtests
// would not excuse.
func (b *testbed) testWithoutPool(t *testing.T) {
	app := b.newApplication(t, "unpooled", b.apps[0].Namespace)
	url := "postgresql://" + app.address() + "/?sslmode="
	app.settings = map[string]string{
		"libpq":         url + "require",
		"pgx":           url + "require",
		"jdbc":          "jdbc:" + url + "require",
		"node-postgres": url + "no-verify",
	}
	app.Launch(app.options...)
	app.awaitCommit(t)
	l := b.startLoad(t, app)
	lost := map[string]int{}
	// A driver's pool replaces idle connections unnoticed, so one switchover may spare all of its clients.
	for i := 0; i < 10 && len(lost) < len(b.drivers); i++ {
		b.switchover()
		l.awaitCommits()
		clear(lost)
		for _, x := range l.failures() {
			if !x.isExcused() {
				lost[x.program.driver]++
			}
		}
	}
	l.finish()
	t.Logf("failed transactions: %v", lost)
	require.Len(t, lost, len(b.drivers))
}

func (b *testbed) switchovers(t *testing.T, l *load) {
	count := 3
	if os.Getenv("PROVE") == "full" {
		count = 20
	}
	var longest []time.Duration
	for range count {
		began := time.Now()
		b.switchover()
		l.awaitCommits()
		longest = append(longest, l.longestSince(began, b.apps...))
	}
	t.Logf("the longest transaction in each switchover: %v", longest)
	for _, app := range b.apps {
		assert.GreaterOrEqual(t, strings.Count(app.Log(), "paused the pool"), count, app.Name)
		assert.GreaterOrEqual(t, strings.Count(app.Log(), "resumed the pool"), count, app.Name)
	}
}

func (b *testbed) rollingRestart(*testing.T, *load) {
	began := time.Now()
	b.c.Members[0].Run("restart", "--rolling", "--force")
	for _, m := range b.c.Members {
		m.AwaitValue(fmt.Sprintf("SELECT pg_postmaster_start_time() > '%s'", began.Format(time.RFC3339Nano)), "t")
	}
}

// minorUpgrade follows "Install a minor release" in docs/tasks/rolling-restart.md.
func (b *testbed) minorUpgrade(t *testing.T, l *load) {
	newer := requireEnv(t, "PGREGENT_PG15_NEWER")
	out, err := exec.Command(filepath.Join(newer, "postgres"), "--version").Output()
	require.NoError(t, err)
	version := strings.Fields(string(out))[2] // postgres (PostgreSQL) 15.20
	upgrade := func(m *initrig.Member) {
		isNewer := fmt.Sprintf("SELECT split_part(current_setting('server_version'), ' ', 1) = '%s'", version)
		m.AwaitValue(isNewer, "f")
		m.InstallRelease(newer)
		m.Run("restart", "main", m.Name, "--force")
		m.AwaitValue(isNewer, "t")
		b.c.AwaitHealthy()
	}
	leader := b.c.AwaitHealthy()
	for _, m := range b.standbys(leader) {
		upgrade(m)
	}
	b.switchover()
	l.awaitCommits()
	upgrade(leader)
}

// stopAndStart does to each member what a reboot does. The first one is the leader.
func (b *testbed) stopAndStart(t *testing.T, l *load) {
	leader := b.c.AwaitHealthy()
	for _, m := range append([]*initrig.Member{leader}, b.standbys(leader)...) {
		m.Stop()
		m.Namespace.SetPlugged(t, false)
		l.awaitCommits()
		m.Namespace.SetPlugged(t, true)
		m.Start()
		m.AwaitValue("SELECT count(*) FROM pg_stat_wal_receiver WHERE status = 'streaming'", "1")
		b.c.AwaitHealthy()
	}
}

// testLeaderLoss drops all packets to and from the leader's machine. Only the transactions in flight may fail.
func (b *testbed) testLeaderLoss(t *testing.T) {
	l := b.startLoad(t, b.apps...)
	var idle []*pgx.Conn
	for _, app := range b.apps {
		conn, err := app.connect(t)
		require.NoError(t, err)
		require.NoError(t, commit(t, conn))
		idle = append(idle, conn)
	}

	leader := b.c.AwaitHealthy()
	lostAt := time.Now()
	leader.Namespace.SetPlugged(t, false)
	defer leader.Namespace.SetPlugged(t, true)
	l.awaitCommits()
	for i, conn := range idle {
		assert.NoError(t, commit(t, conn), "the client on %s that was idle during the failover", b.apps[i].Name)
	}
	leader.Namespace.SetPlugged(t, true)
	leader.AwaitValue("SELECT pg_is_in_recovery()", "t")
	require.NotSame(t, leader, b.c.AwaitHealthy())
	failed := l.finish()
	require.NotEmpty(t, failed, "some transactions must have been in flight")

	// For an application machine, the failover is over when its first transaction reaches the new primary.
	recoveredAt := map[*application]time.Time{}
	for _, app := range b.apps {
		var ids []int
		for _, p := range l.programs {
			if p.app == app {
				ids = append(ids, p.id)
			}
		}
		rows, err := query[struct{ At time.Time }](b, "SELECT min(at) FROM commits WHERE program = ANY($1) AND host(server) <> $2",
			ids, leader.Host)
		require.NoError(t, err)
		recoveredAt[app] = rows[0].At
		t.Logf("%s reached the new primary after %v", app.Name, rows[0].At.Sub(lostAt).Round(time.Millisecond))
	}
	for i, x := range failed {
		sameClient := func(other transaction) bool { return other.program == x.program && other.client == x.client }
		assert.False(t, slices.ContainsFunc(failed[:i], sameClient), "a client failed twice: %s", x)
		assert.False(t, x.began.After(recoveredAt[x.program.app]), "a transaction that began after the failover failed: %s", x)
	}
}

// testFrozenProxy checks that a proxy which never acknowledges the pause only delays the clients on the other machine.
func (b *testbed) testFrozenProxy(t *testing.T) {
	frozen, other := b.apps[0], b.apps[1]
	l := b.startLoad(t, b.apps...)
	began := time.Now()
	b.switchover()
	l.awaitCommits()
	usual := l.longestSince(began, other)
	requireExcused(t, l.failures())

	leader := b.c.AwaitHealthy()
	frozen.Signal(syscall.SIGSTOP)
	defer frozen.Signal(syscall.SIGCONT)
	began = time.Now()
	b.switchover()
	frozen.Signal(syscall.SIGCONT)
	thawedAt := time.Now()
	l.awaitCommits()
	assert.Less(t, time.Since(thawedAt), 10*time.Second, "the thawed pool must not wait for server_connect_timeout")
	failed := l.finish()
	requireExcused(t, slices.DeleteFunc(failed, func(x transaction) bool { return x.program.app == frozen }))
	longest := l.longestSince(began, other)
	t.Logf("the longest transaction on %s took %v, and %v without the fault", other.Name, longest, usual)
	// A switchover may take twice as long as the one before it on a busy machine.
	require.Less(t, longest, boundedWait+2*usual)

	// That margin could hide a longer wait, so the wait is also measured by itself, from the announcement until the leader goes on.
	pausedAt, attributes := lastLogEntry(t, other.Member, "paused the pool for a cutover drain_time=")
	draining, err := time.ParseDuration(attributes)
	require.NoError(t, err)
	gaveUpAt, _ := lastLogEntry(t, leader, "a pool has not confirmed its pause")
	require.WithinRange(t, gaveUpAt, began.Add(boundedWait), pausedAt.Add(-draining).Add(boundedWait+boundedWait/10))
}

// lastLogEntry returns the time of the last entry that starts with prefix, and the rest of its line.
func lastLogEntry(t *testing.T, m *initrig.Member, prefix string) (at time.Time, rest string) {
	t.Helper()
	entries := regexp.MustCompile(`(?m)^(\S+ \S+) \w+: `+regexp.QuoteMeta(prefix)+`(.*)`).FindAllStringSubmatch(m.Log(), -1)
	require.NotEmpty(t, entries, "%s has not logged %q", m.Name, prefix)
	last := entries[len(entries)-1]
	at, err := time.ParseInLocation("2006-01-02 15:04:05,000", last[1], time.Local)
	require.NoError(t, err)
	return at, last[2]
}

// testKilledPgBouncer checks that the proxy starts a new PgBouncer, and pauses that one in the next switchover.
func (b *testbed) testKilledPgBouncer(t *testing.T) {
	for _, app := range b.apps {
		killed := app.pgBouncerPID()
		require.NotZero(t, killed)
		require.NoError(t, syscall.Kill(killed, syscall.SIGKILL))
		rig.Eventually(t, initrig.Timeout, "a new PgBouncer runs on "+app.Name, func() bool {
			pid := app.pgBouncerPID()
			return pid != 0 && pid != killed
		})
		app.awaitCommit(t)
	}
	l := b.startLoad(t, b.apps...)
	b.switchover()
	requireExcused(t, l.finish())
}

// testKilledProxy checks that PgBouncer exits with the proxy, so that a new proxy can use the same address.
func (b *testbed) testKilledProxy(t *testing.T) {
	for _, app := range b.apps {
		pid := app.pgBouncerPID()
		require.NotZero(t, pid)
		app.Signal(syscall.SIGKILL)
		app.Wait()
		if !rig.Await(10*time.Second, func() bool { return !isPgBouncer(pid) }) {
			_ = syscall.Kill(pid, syscall.SIGKILL)
			t.Errorf("PgBouncer outlived the proxy on %s", app.Name)
		}
		app.startPool(t)
		app.awaitCommit(t)
	}
}
