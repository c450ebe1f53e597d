//go:build linux

package sessions

import (
	"cmp"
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

	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/initrig"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// boundedWait is how long the leader waits for the proxies before a planned cutover.
const boundedWait = 2 * time.Second

// testbed is a cluster and some application machines, each with a proxy.
type testbed struct {
	c             *initrig.Cluster
	proxies       *initrig.Cluster // its members are the processes of pgregent proxy
	apps          []*application
	drivers       []driver
	lastProgramID int
}

// application is a proxy on an application machine. PGPort is the port of --listen.
type application struct {
	*initrig.Member
	keptPort int
	options  []string
}

// newTestbed returns three members, which run the older of two minor releases, and two application machines for all drivers.
func newTestbed(t *testing.T) *testbed {
	older := requireEnv(t, "PGREGENT_PG15_OLDER")
	b := &testbed{drivers: allDrivers(t), c: initrig.New(t), proxies: initrig.New(t)}
	machines := rig.NewSwitch(t, 5)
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
	b.createDatabases(t)
	for _, machine := range machines[3:] {
		b.addApplication(t, machine)
	}
	return b
}

// newLoopbackTestbed returns three members and one proxy for the basic drivers. It needs no privileges.
func newLoopbackTestbed(t *testing.T) *testbed {
	b := &testbed{drivers: basicDrivers(t), c: initrig.New(t), proxies: initrig.New(t)}
	b.c.Init("pg1")
	b.c.Join("pg2")
	b.c.Join("pg3")
	b.createDatabases(t)
	b.addApplication(t, nil)
	return b
}

func (b *testbed) createDatabases(t *testing.T) {
	b.c.AwaitHealthy()
	b.c.Exec("CREATE USER app PASSWORD 'secret'")
	b.c.Exec("CREATE DATABASE app OWNER app")
	b.c.Exec("CREATE DATABASE miniflux OWNER app")
	schema, err := sources.ReadFile("testdata/schema.sql")
	require.NoError(t, err)
	conn, err := pgx.Connect(t.Context(), b.directConnInfo("app"))
	require.NoError(t, err)
	defer func() { _ = conn.Close(t.Context()) }()
	_, err = conn.Exec(t.Context(), string(schema))
	require.NoError(t, err)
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

// directConnInfo returns the applications' connection string for the primary, without a proxy.
func (b *testbed) directConnInfo(database string) string {
	var hosts, ports []string
	for _, m := range b.c.Members {
		if m.Running() {
			hosts = append(hosts, m.Host)
			ports = append(ports, strconv.Itoa(m.PGPort))
		}
	}
	return fmt.Sprintf("host=%s port=%s user=app password=secret dbname=%s sslmode=require connect_timeout=2 "+
		"target_session_attrs=read-write", strings.Join(hosts, ","), strings.Join(ports, ","), database)
}

// standbys returns the members other than leader.
func (b *testbed) standbys(leader *initrig.Member) []*initrig.Member {
	return slices.DeleteFunc(slices.Clone(b.c.Members), func(m *initrig.Member) bool { return m == leader })
}

// switchover makes the next member the leader, and waits until the cluster is healthy.
func (b *testbed) switchover() (output string) {
	b.c.T.Helper()
	leader := b.c.AwaitHealthy()
	candidate := b.c.Members[(slices.Index(b.c.Members, leader)+1)%len(b.c.Members)]
	output = leader.Run("switchover", "main", "--candidate", candidate.Name, "--force")
	leader.AwaitValue("SELECT pg_is_in_recovery()", "t")
	require.Equal(b.c.T, candidate.Name, b.c.AwaitHealthy().Name)
	return output
}

// closedSessions returns the log lines of the proxies about sessions that they could not move.
func (b *testbed) closedSessions() (lines []string) {
	for _, app := range b.apps {
		for line := range strings.Lines(app.Log()) {
			if strings.Contains(line, "closed a session that cannot be moved") {
				lines = append(lines, app.Name+": "+line)
			}
		}
	}
	return lines
}

// addApplication starts a proxy on a machine, or in the test's namespace if that is nil. The proxy has a token and no password.
func (b *testbed) addApplication(t *testing.T, machine *rig.Namespace) {
	m := b.proxies.NewMember(fmt.Sprint("app", len(b.apps)+1))
	m.Namespace = machine
	require.NoError(t, os.Mkdir(m.Dir, 0o700))
	tokenFile := filepath.Join(m.Dir, "token")
	require.NoError(t, os.WriteFile(tokenFile, []byte(b.c.Members[0].Run("token", "create", "--proxy")), 0o600))
	app := &application{Member: m, keptPort: postgrestest.FreePort(t)}
	app.options = []string{"proxy", "--token-file", tokenFile, "--listen", fmt.Sprintf("%s:%d", m.Host, m.PGPort),
		"--keep-listen", fmt.Sprintf("%s:%d,%s/.s.PGSQL.%d", m.Host, app.keptPort, m.Dir, app.keptPort)}
	app.startProxy(t)
	b.apps = append(b.apps, app)
}

// startProxy starts the proxy, and waits until a session can commit through it.
func (a *application) startProxy(t *testing.T) {
	t.Helper()
	a.Launch(a.options...)
	a.awaitCommit(t, a.kept(driver{}))
}

// kept returns the endpoint at which the proxy keeps the sessions of a driver.
func (a *application) kept(d driver) endpoint {
	if d.useSocket {
		return endpoint{a.Dir, a.keptPort, ""}
	}
	return endpoint{a.Host, a.keptPort, d.keptSSLMode}
}

// forwarded returns the endpoint at which the proxy forwards the TLS connections of a driver.
func (a *application) forwarded(d driver) endpoint {
	return endpoint{a.Host, a.PGPort, cmp.Or(d.tlsSSLMode, "require")}
}

// connect opens a session on the application's machine, which lasts until the test ends.
func (a *application) connect(t *testing.T, e endpoint) (*pgx.Conn, error) {
	config, err := pgx.ParseConfig(e.connInfo("app"))
	require.NoError(t, err)
	config.ConnectTimeout = initrig.Timeout
	if a.Namespace != nil {
		config.DialFunc = func(ctx context.Context, network, address string) (conn net.Conn, err error) {
			err = a.Namespace.Do(func() (err error) {
				conn, err = new(net.Dialer).DialContext(ctx, network, address)
				return err
			})
			return conn, err
		}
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
func (a *application) awaitCommit(t *testing.T, e endpoint) {
	t.Helper()
	var err error
	initrig.Await(func() bool {
		require.True(t, a.Running(), "the proxy on %s has exited", a.Name)
		var conn *pgx.Conn
		if conn, err = a.connect(t, e); err == nil {
			err = commit(t, conn)
			_ = conn.Close(t.Context())
		}
		return err == nil
	})
	require.NoError(t, err, a.Name)
}
