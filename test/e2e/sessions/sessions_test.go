//go:build linux

package sessions

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/initrig"
)

// TestPrivilegedApplications runs all drivers on two application machines. The subtests share the cluster, and each of them can
// also run alone.
func TestPrivilegedApplications(t *testing.T) {
	b := newTestbed(t)
	b.run(t, "Forwarded", b.testForwarded)
	for _, planned := range []struct {
		name      string
		operation func(*testing.T, *load)
	}{
		{"Switchovers", b.switchovers},
		{"RollingRestart", b.rollingRestart},
		{"MinorUpgrade", b.minorUpgrade},
		{"Reboots", b.reboots},
	} {
		b.run(t, planned.name, func(t *testing.T) {
			l := b.startLoad(t, (*application).kept)
			planned.operation(t, l)
			l.finishUndisturbed()
		})
	}
	b.run(t, "PgBouncerInFront", b.testPgBouncerInFront)
	b.run(t, "LeaderLoss", b.testLeaderLoss)
	b.run(t, "FrozenProxy", b.testFrozenProxy)
	b.run(t, "KilledProxy", b.testKilledProxy)
}

// TestPrivilegedMajorUpgrade has a cluster of its own. The newer minor release comes without pg_dump, and an installation that
// mixes the two releases cannot be upgraded.
func TestPrivilegedMajorUpgrade(t *testing.T) {
	newBin := postgrestest.BinDir(t, "17")
	b := newTestbed(t)
	l := b.startLoad(t, (*application).kept)
	t.Log(b.c.Members[0].Run("upgrade", "--to", "17", "--bin-dir", newBin, "--force"))
	for _, m := range b.c.Members {
		m.AwaitValue("SELECT current_setting('server_version_num')::int / 10000", "17")
	}
	l.finishUndisturbed()
}

// testForwarded is the control. The proxy cannot keep a session with TLS, so every program must report a failure.
func (b *testbed) testForwarded(t *testing.T) {
	l := b.startLoad(t, (*application).forwarded)
	requireNone(t, l.failures())
	// Miniflux's transactions are so short that only one switchover in several meets one. Make them as long as those of the others.
	alterEntries := func(action string) {
		_, err := query[struct{}](b, "miniflux", "ALTER TABLE entries "+action)
		require.NoError(t, err)
	}
	alterEntries(fmt.Sprintf("ADD CONSTRAINT slow CHECK (starred OR pg_sleep(%g) IS NOT NULL) NOT VALID", sleepTime.Seconds()))
	defer alterEntries("DROP CONSTRAINT slow")
	var spared []string
	// A driver's pool replaces idle connections unnoticed, so one switchover may spare all of its clients.
	for i := range 10 {
		b.switchover()
		l.awaitSuccesses()
		hasFailed := map[*program]bool{}
		for _, r := range l.failures() {
			hasFailed[r.program] = true
		}
		spared = nil
		for _, p := range l.programs {
			if !hasFailed[p] {
				spared = append(spared, p.name)
			}
		}
		t.Logf("programs without a failure after switchover %d: %q", i+1, spared)
		if len(spared) == 0 {
			break
		}
	}
	l.finish()
	require.Empty(t, spared)
}

func (b *testbed) switchovers(t *testing.T, l *load) {
	count := 3
	if os.Getenv("PROVE") == "full" {
		count = 20
	}
	var logged []int
	for _, app := range b.apps {
		logged = append(logged, len(app.Log()))
	}
	var longest []time.Duration
	for range count {
		began := time.Now()
		b.switchover()
		l.awaitSuccesses()
		longest = append(longest, l.longestSince(began, b.apps...))
	}
	t.Logf("the longest request in each switchover: %v", longest)
	for i, app := range b.apps {
		log := app.Log()[logged[i]:]
		assert.GreaterOrEqual(t, strings.Count(log, "paused the sessions for a cutover"), count, app.Name)
		assert.GreaterOrEqual(t, strings.Count(log, "resumed the sessions"), count, app.Name)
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
	l.awaitSuccesses()
	upgrade(leader)
}

// reboots does to each member what a reboot does. The first one is the leader.
func (b *testbed) reboots(t *testing.T, l *load) {
	leader := b.c.AwaitHealthy()
	for _, m := range append([]*initrig.Member{leader}, b.standbys(leader)...) {
		m.Stop()
		m.Namespace.SetPlugged(t, false)
		l.awaitSuccesses()
		m.Namespace.SetPlugged(t, true)
		m.Start()
		m.AwaitValue("SELECT count(*) FROM pg_stat_wal_receiver WHERE status = 'streaming'", "1")
		b.c.AwaitHealthy()
	}
}

// pgBouncerConfig is a minimal configuration for transaction pooling. Its arguments are the proxy's port, PgBouncer's own, and the
// file of users.
const pgBouncerConfig = `[databases]
app = host=127.0.0.1 port=%d
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = %d
unix_socket_dir =
auth_type = scram-sha-256
auth_file = %s
pool_mode = transaction
`

// testPgBouncerInFront runs a PgBouncer in transaction mode in front of each proxy. Nothing pauses it.
func (b *testbed) testPgBouncerInFront(t *testing.T) {
	l := b.newLoad(t)
	for i, pooler := range []struct {
		variable string
		drivers  []string
	}{
		// Before version 1.21, PgBouncer supports no prepared statement that outlives a transaction.
		{"PGREGENT_PGBOUNCER_SYSTEM", []string{"pgbench", "node-postgres", "django"}},
		{"PGREGENT_PGBOUNCER", []string{"pgx", "node-postgres-named", "hikari", "sqlalchemy"}},
	} {
		app, dir := b.apps[i], t.TempDir()
		pool := endpoint{host: app.Host, port: postgrestest.FreePort(t)}
		users, config := filepath.Join(dir, "users"), filepath.Join(dir, "pgbouncer.ini")
		require.NoError(t, os.WriteFile(users, []byte(`"app" "secret"`+"\n"), 0o600))
		require.NoError(t, os.WriteFile(config, fmt.Appendf(nil, pgBouncerConfig, app.keptPort, pool.port, users), 0o600))
		app.startProcess(t, "PgBouncer", exec.Command(requireEnv(t, pooler.variable), config))
		app.awaitCommit(t, pool)
		for _, d := range b.driversNamed(pooler.drivers...) {
			l.startProgram(app, d, pool)
		}
	}
	l.awaitWarmUp()
	b.switchovers(t, l)
	l.finishUndisturbed()
}
