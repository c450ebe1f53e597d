//go:build linux

package pool

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/initrig"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// boundedWait is how long the leader waits for the pools before a planned cutover.
const boundedWait = 2 * time.Second

// credentials is the environment of the pools and of their clients. pgJDBC reads no PGDATABASE, but the database has the
// name of the user, which is its default.
var credentials = []string{"PGUSER=app", "PGPASSWORD=secret", "PGDATABASE=app"}

// testbed is a cluster of three members, which run the older of two minor releases, and two application machines with pools.
type testbed struct {
	c             *initrig.Cluster
	proxies       *initrig.Cluster // its members are the processes of pgregent proxy
	apps          []*application
	drivers       []driver
	lastProgramID int
}

// application is a proxy on an application machine.
type application struct {
	*initrig.Member
	options  []string
	settings map[string]string // by driver
}

func newTestbed(t *testing.T) *testbed {
	older := requireEnv(t, "PGREGENT_PG15_OLDER")
	pgBouncers := []string{requireEnv(t, "PGREGENT_PGBOUNCER_SYSTEM"), requireEnv(t, "PGREGENT_PGBOUNCER")}
	b := &testbed{drivers: buildDrivers(t), c: initrig.New(t), proxies: initrig.New(t)}
	b.proxies.Env = credentials
	machines := rig.NewSwitch(t, 3+len(pgBouncers))
	for i, machine := range machines[:3] {
		m := b.c.NewMember(fmt.Sprint("pg", i+1))
		m.Namespace, m.Host = machine, machine.Address(1)
		b.c.BinDir = m.InstallRelease(older)
		if i == 0 {
			m.Init()
		} else {
			m.StartJoin()
			m.AwaitReady()
		}
	}
	b.c.AwaitHealthy()
	b.c.Exec("CREATE USER app PASSWORD 'secret'")
	b.c.Exec("CREATE DATABASE app OWNER app")
	_, err := query[struct{}](b, `CREATE TABLE commits (program int, client int, n int, at timestamptz DEFAULT now(),
		server inet DEFAULT inet_server_addr(), PRIMARY KEY (program, client, n))`)
	require.NoError(t, err)

	for i, pgBouncer := range pgBouncers {
		app := b.newApplication(t, fmt.Sprint("app", i+1), machines[3+i], "--pool", "--pgbouncer", pgBouncer)
		app.startPool(t)
		t.Logf("%s runs %s:\n%s", app.Name, pgBouncer, app.Output())
		b.apps = append(b.apps, app)
	}
	return b
}

// run runs a subtest, which starts from a healthy cluster.
func (b *testbed) run(t *testing.T, name string, f func(t *testing.T)) {
	t.Run(name, func(subtest *testing.T) {
		b.c.T, b.proxies.T = subtest, subtest
		subtest.Cleanup(func() { b.c.T, b.proxies.T = t, t })
		b.c.AwaitHealthy()
		f(subtest)
	})
}

// directConnInfo returns the application's connection string for the primary, without a proxy.
func (b *testbed) directConnInfo() string {
	var hosts, ports []string
	for _, m := range b.c.Members {
		if m.Running() {
			hosts = append(hosts, m.Host)
			ports = append(ports, strconv.Itoa(m.PGPort))
		}
	}
	return fmt.Sprintf("host=%s port=%s user=app password=secret dbname=app sslmode=require connect_timeout=2 "+
		"target_session_attrs=read-write", strings.Join(hosts, ","), strings.Join(ports, ","))
}

// standbys returns the members other than leader.
func (b *testbed) standbys(leader *initrig.Member) []*initrig.Member {
	return slices.DeleteFunc(slices.Clone(b.c.Members), func(m *initrig.Member) bool { return m == leader })
}

// switchover makes the next member the leader, and waits until the cluster is healthy.
func (b *testbed) switchover() {
	b.c.T.Helper()
	leader := b.c.AwaitHealthy()
	candidate := b.c.Members[(slices.Index(b.c.Members, leader)+1)%len(b.c.Members)]
	leader.Run("switchover", "main", "--candidate", candidate.Name, "--force")
	leader.AwaitValue("SELECT pg_is_in_recovery()", "t")
	require.Equal(b.c.T, candidate.Name, b.c.AwaitHealthy().Name)
}

// newApplication creates a token for a proxy with the given options. It starts nothing.
func (b *testbed) newApplication(t *testing.T, name string, machine *rig.Namespace, options ...string) *application {
	m := b.proxies.NewMember(name)
	m.Namespace = machine
	require.NoError(t, os.Mkdir(m.Dir, 0o700))
	tokenFile := filepath.Join(m.Dir, "token")
	require.NoError(t, os.WriteFile(tokenFile, []byte(b.c.Members[0].Run("token", "create", "--proxy")), 0o600))
	app := &application{Member: m}
	app.options = append([]string{"proxy", "--token-file", tokenFile, "--listen", app.address()}, options...)
	return app
}

func (a *application) address() string { return net.JoinHostPort(a.Host, strconv.Itoa(a.PGPort)) }

// startPool starts the proxy, waits until its pool is ready, and reads the settings that it prints.
func (a *application) startPool(t *testing.T) {
	t.Helper()
	const ready = "pool is ready"
	before := strings.Count(a.Log(), ready)
	a.Launch(a.options...)
	rig.Eventually(t, initrig.Timeout, "the pool of "+a.Name+" is ready", func() bool {
		require.True(t, a.Running(), "%s has exited", a.Name)
		a.settings = map[string]string{}
		for line := range strings.Lines(a.Output()) {
			if fields := strings.Fields(line); len(fields) > 1 {
				a.settings[fields[0]] = strings.Join(fields[1:], " ")
			}
		}
		return strings.Count(a.Log(), ready) > before && a.settings["node-postgres"] != ""
	})
}

// pgBouncerPID returns the process ID of the proxy's PgBouncer, or 0.
func (a *application) pgBouncerPID() int {
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", a.DaemonPID()))
	for _, list := range lists {
		children, _ := os.ReadFile(list)
		for child := range strings.FieldsSeq(string(children)) {
			if pid, _ := strconv.Atoi(child); isPgBouncer(pid) {
				return pid
			}
		}
	}
	return 0
}

// isPgBouncer reports whether a process runs PgBouncer. A zombie does not.
func isPgBouncer(pid int) bool {
	program, _ := os.Readlink(fmt.Sprintf("/proc/%d/exe", pid))
	return filepath.Base(program) == "pgbouncer"
}

// connect opens a session on the application's machine, which lasts until the test ends.
func (a *application) connect(t *testing.T) (*pgx.Conn, error) {
	config, err := pgx.ParseConfig(a.settings["pgx"])
	require.NoError(t, err)
	config.User, config.Password, config.Database = "app", "secret", "app"
	config.ConnectTimeout = initrig.Timeout
	config.DialFunc = func(ctx context.Context, network, address string) (conn net.Conn, err error) {
		err = a.Namespace.Do(func() (err error) {
			conn, err = new(net.Dialer).DialContext(ctx, network, address)
			return err
		})
		return conn, err
	}
	conn, err := pgx.ConnectConfig(t.Context(), config)
	if err == nil {
		t.Cleanup(func() { _ = conn.Close(context.Background()) })
	}
	return conn, err
}

// commit runs a transaction that needs the primary.
func commit(t *testing.T, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(t.Context(), initrig.Timeout)
	defer cancel()
	_, err := conn.Exec(ctx, "SELECT pg_current_xact_id()")
	return err
}

// awaitCommit waits until a new session can commit.
func (a *application) awaitCommit(t *testing.T) {
	t.Helper()
	var err error
	initrig.Await(func() bool {
		var conn *pgx.Conn
		if conn, err = a.connect(t); err == nil {
			err = commit(t, conn)
		}
		return err == nil
	})
	require.NoError(t, err, a.Name)
}
