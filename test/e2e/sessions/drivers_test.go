//go:build linux

package sessions

import (
	"cmp"
	"embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// Every client program gets a host, a port, a user, a password and a database, in libpq's environment variables. It leaves the
// pool, the timeouts and the prepared statements of its driver at their defaults. The files in testdata repeat the values below.
//
// Each client numbers its requests from 1, and never repeats one that has failed. A request inserts a row that identifies it, in a
// transaction that stays open for sleepTime. It then reads that row, an author and a book, and verifies them. Except for pgbench,
// a program prints one line for each request:
//
//	CLIENT NUMBER BEGAN ENDED COMMITTED RESULT
//
// The times are Unix milliseconds. COMMITTED is true if the commit was acknowledged. RESULT is "ok", or starts with "error" or
// with "wrong answer".
const (
	clientsPerProgram = 4
	sleepTime         = 200 * time.Millisecond
	// Client 0 rests for only minRest before each request, so that nearly every cutover meets an open transaction of each program.
	minRest = 10 * time.Millisecond
	// The other clients rest for a random time of up to maxRest, so that a cutover also meets idle sessions.
	maxRest = 1500 * time.Millisecond
	// Every client rests for only minRest before its first requests, because pgJDBC names a statement only after five executions.
	warmUpRequests = 6
)

// sources is embedded because the user that runs the tests may have no access to the source tree.
//
//go:embed testdata
var sources embed.FS

// driver is a client program.
type driver struct {
	name string
	// command returns the command for a program with the given ID.
	command func(id string) *exec.Cmd
	// server, if not nil, returns the command for an application that runs between the program and the database.
	server func(e endpoint) *exec.Cmd
	// keptSSLMode is the sslmode for an address without TLS, if the driver's default refuses that.
	keptSSLMode string
	// tlsSSLMode is the driver's name for TLS without verification, if that is not "require".
	tlsSSLMode string
	// poolSize is the number of connections that the driver opens, if that exceeds clientsPerProgram.
	poolSize  int
	isPgbench bool
	useSocket bool // connect to the Unix socket of a proxy
}

// endpoint is where a program connects.
type endpoint struct {
	host    string
	port    int
	sslMode string // empty for the driver's default
}

// environment returns the variables with which a driver connects to the endpoint.
func (e endpoint) environment() []string {
	env := []string{"PGHOST=" + e.host, fmt.Sprint("PGPORT=", e.port), "PGUSER=app", "PGPASSWORD=secret", "PGDATABASE=app"}
	if e.sslMode != "" {
		env = append(env, "PGSSLMODE="+e.sslMode)
	}
	return env
}

// connInfo returns a connection string for a database at the endpoint.
func (e endpoint) connInfo(database string) string {
	return fmt.Sprintf("host=%s port=%d user=app password=secret dbname=%s sslmode=%s", e.host, e.port, database,
		cmp.Or(e.sslMode, "prefer"))
}

func requireEnv(t *testing.T, name string) string {
	t.Helper()
	value := os.Getenv(name)
	if value == "" {
		pgtest.SkipOrFail(t, name+" is not set: run make deps, and see .ci/env")
	}
	return value
}

// unpackSources copies testdata, and returns the directory of the copy.
func unpackSources(t *testing.T) string {
	root := t.TempDir()
	require.NoError(t, os.CopyFS(root, sources))
	return filepath.Join(root, "testdata")
}

func withEnv(cmd *exec.Cmd, variables ...string) *exec.Cmd {
	cmd.Env = append(cmd.Environ(), variables...)
	return cmd
}

// goCommand returns the command for one of goPrograms.
func goCommand(t *testing.T, name string) func(id string) *exec.Cmd {
	self, err := os.Executable()
	require.NoError(t, err)
	return func(id string) *exec.Cmd { return withEnv(exec.Command(self, id), goProgramEnv+"="+name) }
}

// basicDrivers returns the client programs that need only PostgreSQL.
func basicDrivers(t *testing.T) []driver {
	program, script := filepath.Join(postgrestest.BinDir(t, "15"), "pgbench"), filepath.Join(unpackSources(t), "pgbench.sql")
	pgbench := func(protocol string) func(string) *exec.Cmd {
		return func(id string) *exec.Cmd {
			return exec.Command(program, "--no-vacuum", "--protocol", protocol, "--client", strconv.Itoa(clientsPerProgram),
				"--time=86400", "--log", "--define=n=0", "--define=program="+id, "--file", script)
		}
	}
	return []driver{
		{name: "pgx", command: goCommand(t, "pgx")},
		{name: "tenants", command: goCommand(t, "tenants")},
		// Unlike libpq, lib/pq requires TLS by default.
		{name: "lib/pq", command: goCommand(t, "lib/pq"), keptSSLMode: "disable"},
		{name: "pgbench", command: pgbench("simple"), isPgbench: true},
		{name: "pgbench-prepared", command: pgbench("prepared"), isPgbench: true, useSocket: true},
	}
}

// allDrivers returns every client program.
func allDrivers(t *testing.T) []driver {
	classPath, nodePath := requireEnv(t, "PGREGENT_JDBC"), requireEnv(t, "PGREGENT_NODE_POSTGRES")
	python, ruby, miniflux := requireEnv(t, "PGREGENT_PYTHON"), requireEnv(t, "PGREGENT_RUBY"), requireEnv(t, "PGREGENT_MINIFLUX")
	dir := unpackSources(t)
	out, err := exec.Command("javac", "-cp", classPath, filepath.Join(dir, "Hikari.java")).CombinedOutput()
	require.NoError(t, err, "javac: %s", out)
	script := func(interpreter, file string) func(string) *exec.Cmd {
		return func(id string) *exec.Cmd { return exec.Command(interpreter, filepath.Join(dir, file), id) }
	}
	node := func(statements string) func(string) *exec.Cmd {
		return func(id string) *exec.Cmd {
			return withEnv(exec.Command("node", filepath.Join(dir, "node-postgres.js"), id, statements), "NODE_PATH="+nodePath)
		}
	}
	java := func(id string) *exec.Cmd {
		return exec.Command("java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-cp", dir+":"+classPath,
			"Hikari", id)
	}
	return append(basicDrivers(t),
		driver{name: "node-postgres", command: node("unnamed"), tlsSSLMode: "no-verify"},
		driver{name: "node-postgres-named", command: node("named"), tlsSSLMode: "no-verify"},
		driver{name: "hikari", command: java, poolSize: 10},
		driver{name: "django", command: script(python, "django_client.py")},
		driver{name: "sqlalchemy", command: script(python, "sqlalchemy_client.py")},
		driver{name: "rails", command: script(ruby, "rails.rb")},
		// Miniflux uses lib/pq, and its default connection string has sslmode=disable.
		driver{name: minifluxDriver, command: goCommand(t, minifluxDriver), server: minifluxServer(miniflux), keptSSLMode: "disable"},
	)
}

// driversNamed returns some of the testbed's drivers.
func (b *testbed) driversNamed(names ...string) []driver {
	drivers := slices.DeleteFunc(slices.Clone(b.drivers), func(d driver) bool { return !slices.Contains(names, d.name) })
	require.Len(b.c.T, drivers, len(names))
	return drivers
}
