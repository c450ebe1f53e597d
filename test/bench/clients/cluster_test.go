package clients

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/initrig"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// lowestTolerance holds the options of init that make a cluster replace a silent leader as early as possible.
var lowestTolerance = []string{"--set", "leader_silence_tolerance=100ms"}

// The application's account. Its database is postgres.
const (
	appUser     = "app"
	appPassword = "secret"
)

// createApp creates the application's account and its table.
var createApp = fmt.Sprintf(`CREATE USER %[1]s PASSWORD '%[2]s';
	CREATE SCHEMA AUTHORIZATION %[1]s;
	CREATE TABLE %[1]s.commits (at timestamptz DEFAULT now());
	ALTER TABLE %[1]s.commits OWNER TO %[1]s`, appUser, appPassword)

// cluster is a cluster that init has created. The benchmark's own network namespace is the application's machine: it runs
// the clients, the proxy and HAProxy.
type cluster struct {
	*initrig.Cluster
	b *testing.B
}

// newCluster starts a member on each machine. programDir holds the build to run; empty selects the current one. options
// are passed to pgregent init.
func newCluster(b *testing.B, machines []*rig.Namespace, programDir string, options ...string) *cluster {
	b.ReportMetric(0, "ns/op")
	c := &cluster{initrig.New(b), b}
	c.ProgramDir = programDir
	for i, machine := range machines {
		m := c.NewMember(fmt.Sprintf("pg%d", i+1))
		m.Namespace = machine
		m.Host = machine.Address(1)
		if i == 0 {
			m.Init(options...)
			continue
		}
		m.StartJoin()
		m.AwaitReady()
	}
	c.AwaitHealthy()
	c.Exec(createApp)
	return c
}

// route is a local port that leads to the primary.
type route struct {
	name    string
	kind    routeKind
	port    int
	process *os.Process
}

// routeKind determines the settings of a route's clients.
type routeKind int

const (
	forwarded routeKind = iota // The client verifies the server's certificate.
	kept                       // The client has default settings.
	pooled                     // The client uses no named prepared statements, so that every release of PgBouncer works.
)

// proxyCommand returns the command that runs a build's proxy for the cluster, on a free port. An empty programDir selects the
// current build.
func (c *cluster) proxyCommand(programDir string, options ...string) (cmd *exec.Cmd, port int) {
	program := rig.ProgramPath("pgregent")
	if programDir != "" {
		program = filepath.Join(programDir, "pgregent")
	}
	tokenFile := c.writeFile("proxy.token", c.Members[0].Run("token", "create", "--proxy"))
	port = postgrestest.FreePort(c.b)
	return exec.Command(program, append([]string{"proxy", "--token-file", tokenFile, "--listen", loopback(port)}, options...)...), port
}

// startProxy starts pgregent proxy with its default settings, and returns the address that it forwards.
func (c *cluster) startProxy() route {
	cmd, port := c.proxyCommand("")
	return c.startRoute(route{name: "proxy", port: port}, cmd)
}

// startKeptProxy is like startProxy, but returns the address on which the proxy keeps sessions.
func (c *cluster) startKeptProxy() route {
	port := postgrestest.FreePort(c.b)
	cmd, _ := c.proxyCommand("", "--keep-listen", loopback(port))
	return c.startRoute(route{name: "kept address", kind: kept, port: port}, cmd)
}

// startBaselineProxy is like startProxy for the build that -baseline names.
func (c *cluster) startBaselineProxy() route {
	cmd, port := c.proxyCommand(*baselineDir)
	return c.startRoute(route{name: "baseline's proxy", port: port}, cmd)
}

// baselineHasPool reports whether -baseline names a build that has pgregent proxy --pool, and says so if it does not.
func baselineHasPool(b *testing.B) bool {
	if *baselineDir != "" {
		help, err := exec.Command(filepath.Join(*baselineDir, "pgregent"), "proxy", "--help").Output()
		require.NoError(b, err)
		if strings.Contains(string(help), "--pool") {
			return true
		}
	}
	fmt.Println("omitting the comparison with the pool: -baseline names no build that has proxy --pool")
	return false
}

// startBaselinePool starts the baseline's pgregent proxy --pool, which runs PgBouncer in transaction mode.
func (c *cluster) startBaselinePool() route {
	cmd, port := c.proxyCommand(*baselineDir, "--pool", "--pgbouncer", pgBouncerPath(c.b))
	cmd.Env = append(os.Environ(), "PGUSER="+appUser, "PGPASSWORD="+appPassword)
	return c.startRoute(route{name: "baseline's pool", kind: pooled, port: port}, cmd)
}

func pgBouncerPath(b *testing.B) string {
	path := os.Getenv("PGREGENT_PGBOUNCER")
	require.NotEmpty(b, path, `PgBouncer is missing; run .ci/deps all and eval "$(.ci/env)"`)
	return path
}

// startHAProxy starts HAProxy with the configuration that the cluster's build generates.
func (c *cluster) startHAProxy() route {
	port := postgrestest.FreePort(c.b)
	config := c.Members[0].Run("config", "haproxy", "--primary", loopback(port), "--replicas", "")
	return c.startRoute(route{name: "HAProxy", port: port}, haproxyCommand(c.writeFile("haproxy.cfg", config)))
}

func haproxyCommand(configFile string) *exec.Cmd {
	program, err := exec.LookPath("haproxy")
	if err != nil {
		program = "/usr/sbin/haproxy" // not always in PATH
	}
	return exec.Command(program, "-db", "-f", configFile)
}

// startRoute starts a forwarder and waits until a client can commit through it.
func (c *cluster) startRoute(r route, cmd *exec.Cmd) route {
	c.start(r.name, cmd)
	r.process = cmd.Process
	var out []byte
	var err error
	initrig.Await(func() bool {
		out, err = c.command(r, filepath.Join(c.BinDir, "psql"), "-X", "-c", insert).CombinedOutput()
		return err == nil
	})
	require.NoError(c.b, err, "connect through %s: %s", r.name, out)
	return r
}

func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

func (c *cluster) caFile() string { return c.Members[0].PKIFile("ca.crt") }

// connInfo returns the application's connection string for an address.
func (c *cluster) connInfo(host string, port int) string {
	return fmt.Sprintf("host=%s port=%d dbname=postgres user=%s password=%s sslmode=verify-full sslrootcert=%s",
		host, port, appUser, appPassword, c.caFile())
}

// routeConnInfo returns the application's connection string for a route, for pgx. Its timeout exceeds the proxy's hold.
func (c *cluster) routeConnInfo(r route) string {
	info := fmt.Sprintf("host=127.0.0.1 port=%d dbname=postgres user=%s password=%s", r.port, appUser, appPassword)
	switch r.kind {
	case forwarded:
		info = c.connInfo("127.0.0.1", r.port)
	case pooled:
		info += " sslmode=disable default_query_exec_mode=exec"
	case kept:
	}
	return info + " connect_timeout=35"
}

// command returns a command whose libpq environment variables select the route. They set no timeout.
func (c *cluster) command(r route, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(c.b.Context(), args[0], args[1:]...)
	cmd.Dir = c.RootDir
	cmd.Env = append(os.Environ(), "PGHOST=localhost", "PGPORT="+strconv.Itoa(r.port), "PGDATABASE=postgres",
		"PGUSER="+appUser, "PGPASSWORD="+appPassword)
	if r.kind == forwarded {
		cmd.Env = append(cmd.Env, "PGSSLMODE=verify-full", "PGSSLROOTCERT="+c.caFile())
	}
	return cmd
}

// start runs a process until the benchmark ends. If the benchmark fails, it logs the end of the process's standard error.
func (c *cluster) start(name string, cmd *exec.Cmd) {
	var stderr strings.Builder
	cmd.Stderr = &stderr
	require.NoError(c.b, cmd.Start(), name)
	c.b.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if c.b.Failed() {
			lines := strings.Split(stderr.String(), "\n")
			c.b.Logf("%s:\n%s", name, strings.Join(lines[max(0, len(lines)-20):], "\n"))
		}
	})
}

// writeFile creates a file in the cluster's directory and returns its path.
func (c *cluster) writeFile(name, text string) string {
	path := filepath.Join(c.RootDir, name)
	require.NoError(c.b, os.WriteFile(path, []byte(text), 0o600))
	return path
}
