package e2e

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/testing/testserver/bouncerserver"
	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/initrig"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// proxiedCluster is the cluster that init creates, with a proxy on each of its three members and the role app.
type proxiedCluster struct {
	*initrig.Cluster
	port, readPort map[*initrig.Member]int
}

func newProxiedCluster(t *testing.T) proxiedCluster {
	t.Helper()
	c := proxiedCluster{initrig.New(t), map[*initrig.Member]int{}, map[*initrig.Member]int{}}
	c.NeedsCertificate = true
	for i, name := range []string{"pg1", "pg2", "pg3"} {
		add := c.Join
		if i == 0 {
			add = c.Init
		}
		port, readPort := postgrestest.FreePort(t), postgrestest.FreePort(t)
		// A proxy that listens only on a loopback address does not expect remote clients.
		m := add(name, "--listen", "0.0.0.0", "--proxy-port", strconv.Itoa(port), "--proxy-read-port", strconv.Itoa(readPort))
		c.port[m], c.readPort[m] = port, readPort
	}
	c.AwaitHealthy()
	c.Exec(`CREATE ROLE app LOGIN PASSWORD 'super-secret'; GRANT CREATE ON SCHEMA public TO app`)
	return c
}

// serverPortVia logs in at a port from the given address, and returns the port of the server that it reaches.
func (c proxiedCluster) serverPortVia(port int, from, password string) (serverPort int, err error) {
	ctx, cancel := context.WithTimeout(c.T.Context(), 10*time.Second)
	defer cancel()
	config, err := pgx.ParseConfig(fmt.Sprintf("host=127.0.0.1 port=%d dbname=postgres user=app password=%s "+
		"sslmode=verify-full sslrootcert=%s", port, password, c.Members[0].PKIFile("ca.crt")))
	require.NoError(c.T, err)
	config.DialFunc = (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}).DialContext
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return 0, err
	}
	defer func() { _ = conn.Close(ctx) }()
	err = conn.QueryRow(ctx, "SELECT inet_server_port()").Scan(&serverPort)
	return serverPort, err
}

// extendConfig appends text to a member's file and restarts its agent.
func extendConfig(t *testing.T, m *initrig.Member, text string) {
	t.Helper()
	old, err := os.ReadFile(m.Config)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(m.Config, append(old, text...), 0o600))
	m.Signal(syscall.SIGUSR2)
	m.Wait()
	m.Start()
}

// TestInitWithProxy checks that every member leads to the primary, and that none lends its address to a client.
func TestInitWithProxy(t *testing.T) {
	const remote = "127.0.0.2" // The proxies connect from 127.0.0.1.
	c := newProxiedCluster(t)
	leader := c.AwaitHealthy()
	requireRoutes := func() {
		t.Helper()
		for _, m := range c.Members {
			if m.Running() {
				port, err := c.serverPortVia(c.port[m], remote, "super-secret")
				require.NoError(t, err, m.Name)
				require.Equal(t, leader.PGPort, port, m.Name)
				port, err = c.serverPortVia(c.readPort[m], remote, "super-secret")
				require.NoError(t, err, m.Name)
				require.NotEqual(t, leader.PGPort, port, m.Name)
			}
		}
	}
	requireRoutes()
	require.NotContains(t, leader.Run("list"), "the proxy")

	leader.Kill()
	leader = c.AwaitHealthy()
	requireRoutes()

	const rule = "hostssl all app 127.0.0.1/32 trust"
	leader.Run("edit-config", "--protected", "--force", "--set", "postgresql.pg_hba=[local all all peer, "+rule+
		", hostssl all all all scram-sha-256, hostssl replication replicator all scram-sha-256]")
	for _, m := range c.Members {
		if !m.Running() {
			continue
		}
		require.True(t, initrig.Await(func() bool {
			_, err := c.serverPortVia(c.port[m], remote, "super-secret")
			return err != nil
		}), "%s must refuse the remote client", m.Name)
		require.True(t, initrig.Await(func() bool {
			_, err := c.serverPortVia(c.port[m], "127.0.0.1", "wrong")
			return err == nil
		}), "%s must forward a client of its own machine", m.Name)
		_, err := c.serverPortVia(c.port[m], remote, "wrong")
		require.Error(t, err)
		t.Log(err)
	}
	require.True(t, initrig.Await(func() bool { return strings.Contains(leader.Run("list"), rule) }), "list must name the rule")
	findings, _ := leader.Command("check") // It fails because of the finding.
	require.Contains(t, findings, "proxy.exempt_networks")

	extendConfig(t, leader, "  exempt_networks: ["+remote+"/32]\n") // proxy is the last section.
	require.True(t, initrig.Await(func() bool {
		_, err := c.serverPortVia(c.port[leader], remote, "wrong")
		return err == nil
	}), "an exempt client must be forwarded")
	_, err := c.serverPortVia(c.port[leader], "127.0.0.3", "wrong")
	require.Error(t, err)
}

// startProxy runs pgregent proxy and returns its address.
func startProxy(t *testing.T, m *initrig.Member) string {
	t.Helper()
	address := fmt.Sprintf("127.0.0.1:%d", postgrestest.FreePort(t))
	cmd := exec.CommandContext(t.Context(), rig.ProgramPath("pgregent"), "proxy", "--listen", address)
	cmd.Env = append(os.Environ(), "PGREGENT_PROXY_TOKEN="+strings.TrimSpace(m.Run("token", "create", "--proxy")))
	cmd.Stderr = t.Output()
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	return address
}

// TestInitWithPoolersInFrontOfProxies checks that no pooled transaction fails in a planned operation. Each member has a
// PgBouncer in front of its proxy, and another one is in front of pgregent proxy.
func TestInitWithPoolersInFrontOfProxies(t *testing.T) {
	c := newProxiedCluster(t)
	servers := []string{startProxy(t, c.Members[0])}
	for _, m := range c.Members {
		servers = append(servers, fmt.Sprintf("127.0.0.1:%d", c.port[m]))
	}
	var all []*bouncerserver.Server
	var consoles []string
	for _, server := range servers {
		s := bouncerserver.New(t)
		s.User = "app"
		s.Start(server, "server_tls_sslmode = require")
		all = append(all, s)
		consoles = append(consoles, "'"+s.AdminDSN()+"'")
	}
	for _, m := range c.Members {
		extendConfig(t, m, "pgbouncer: {pause_timeout: 5, consoles: ["+strings.Join(consoles, ", ")+"]}\n")
		require.True(t, initrig.Await(func() bool {
			_, err := c.serverPortVia(c.port[m], "127.0.0.1", "super-secret")
			return err == nil
		}))
	}
	p := connected(t, 3, all...)
	requireNoFailure := func(operation ...string) {
		t.Helper()
		p.round(t)
		c.Members[0].Run(operation...)
		failed, longest := p.round(t)
		require.Empty(t, failed, operation)
		t.Logf("%s: the longest transaction took %v", operation[0], longest)
	}
	n := 3
	if os.Getenv("PROVE") == "full" {
		n = 20
	}
	for range n {
		old := c.AwaitHealthy()
		requireNoFailure("switchover", "--force")
		require.NotEqual(t, old.Name, c.AwaitHealthy().Name)
	}
	requireNoFailure("restart", "main", c.AwaitHealthy().Name, "--force")
}
