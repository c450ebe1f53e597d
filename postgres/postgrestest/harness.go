package postgrestest

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/postgres"
)

// Setup describes the server for which the suite requests a controller.
type Setup struct {
	Name    string
	Scope   string
	DataDir string // absolute; missing at first
	Home    string // a private directory outside DataDir, for password files and the like
	Host    string
	Port    int

	Superuser, SuperuserPassword     string
	Replication, ReplicationPassword string
}

// Harness creates the controllers under test.
type Harness struct {
	// Open returns a controller for one server. The suite starts the server from the controller's Command, and closes
	// the controller.
	Open func(t *testing.T, setup Setup) postgres.Controller
	// BinDir is the directory of the PostgreSQL programs. It is needed only if the controller lacks the Bootstrap or
	// the Clone capability: the suite then runs initdb or pg_basebackup itself.
	BinDir string
	// Settings changes the settings that the suite configures servers with; may be nil.
	Settings func(*postgres.Settings)
	// Brief skips the cases whose outcome does not depend on the PostgreSQL version. Use it if the full suite runs on
	// another version.
	Brief bool
}

// callTimeout bounds each call of the suite.
const callTimeout = 60 * time.Second

// node is one server of the suite.
type node struct {
	t     *testing.T
	h     Harness
	setup Setup
	ctl   postgres.Controller
	caps  postgres.Capabilities
	srv   *pgtest.Server
}

// newNode creates a controller for a new data directory.
func newNode(t *testing.T, h Harness, name string) *node {
	t.Helper()
	home := t.TempDir()
	n := &node{t: t, h: h, setup: Setup{
		Name: name, Scope: "suite", DataDir: filepath.Join(home, "data"), Home: home, Host: "127.0.0.1",
		Port:      pgtest.FreePort(t),
		Superuser: "admin", SuperuserPassword: `pa:ss\'wo rd`, Replication: "replicator", ReplicationPassword: "secret",
	}}
	n.openController()
	return n
}

// openController creates a new controller, as an agent restart would.
func (n *node) openController() {
	n.t.Helper()
	if n.ctl != nil {
		_ = n.ctl.Close() // the cleanup closes it again and reports any error
	}
	n.ctl = n.h.Open(n.t, n.setup)
	n.caps = n.ctl.Capabilities()
	ctl := n.ctl
	n.t.Cleanup(func() {
		if err := ctl.Close(); err != nil {
			n.t.Errorf("close the controller of %s: %v", n.setup.Name, err)
		}
	})
}

func (n *node) asSource() postgres.Source {
	return postgres.Source{Name: n.setup.Name, Host: n.setup.Host, Port: n.setup.Port}
}

// asUpstreamOf returns this node as the upstream of follower, with the follower's slot if slots are supported.
func (n *node) asUpstreamOf(follower *node) postgres.Upstream {
	up := postgres.Upstream{Name: n.setup.Name, Host: n.setup.Host, Port: n.setup.Port}
	if n.caps.Slots != nil {
		up.Slot = follower.setup.Name
	}
	return up
}

// settings returns the settings for a small server with password authentication over TCP only.
func (n *node) settings() postgres.Settings {
	s := postgres.Settings{
		Parameters: map[string]string{
			"unix_socket_directories": "", "shared_buffers": "16MB", "max_connections": "40", "wal_keep_size": "64MB",
			"log_line_prefix": "%m [%p] ", "autovacuum": "off", "wal_retrieve_retry_interval": "200ms",
		},
		HBA: []string{"local all all scram-sha-256", "host all all 127.0.0.1/32 scram-sha-256",
			"host replication all 127.0.0.1/32 scram-sha-256"},
		UseSlots: n.caps.Slots != nil, UseRewind: n.caps.Rewind != nil,
	}
	if n.h.Settings != nil {
		n.h.Settings(&s)
	}
	return s
}

// startAndWait configures and starts the server, and waits until it accepts connections.
func (n *node) startAndWait(role postgres.Role, up postgres.Upstream) {
	n.t.Helper()
	n.configureAndStart(role, up)
	ctx := n.callContext()
	if err := n.ctl.WaitAccepting(ctx, n.srv.PID()); err != nil {
		n.t.Fatalf("%s: wait: %v\n%s", n.setup.Name, err, n.srv.LogTail())
	}
}

// configureAndStart configures the server and starts it.
func (n *node) configureAndStart(role postgres.Role, up postgres.Upstream) {
	n.t.Helper()
	ctx := n.callContext()
	if _, err := n.ctl.Configure(ctx, n.settings(), role, up); err != nil {
		n.t.Fatalf("%s: configure: %v", n.setup.Name, err)
	}
	command, err := n.ctl.Command(ctx, role)
	if err != nil {
		n.t.Fatalf("%s: command: %v", n.setup.Name, err)
	}
	n.srv = pgtest.Start(n.t, command)
}

// callContext returns a context for one call.
func (n *node) callContext() context.Context {
	ctx, cancel := context.WithTimeout(n.t.Context(), callTimeout)
	n.t.Cleanup(cancel)
	return ctx
}

// must fails the test if err is not nil.
func (n *node) must(what string, err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatalf("%s: %s: %v", n.setup.Name, what, err)
	}
}

// newPrimary bootstraps a cluster on a new node.
func newPrimary(t *testing.T, h Harness, name string) *node {
	t.Helper()
	n := newNode(t, h, name)
	n.initdb()
	n.startAndWait(postgres.RolePrimary, postgres.Upstream{})
	n.prepareCluster()
	return n
}

// newReplica clones a node, starts the clone, and waits until it streams.
func newReplica(t *testing.T, h Harness, name string, from *node) *node {
	t.Helper()
	n := newNode(t, h, name)
	from.createSlots(name)
	n.cloneFrom(from)
	n.startAndWait(postgres.RoleReplica, from.asUpstreamOf(n))
	n.waitStreaming(from)
	return n
}

// waitFor polls until the condition holds, for up to 30 seconds.
func (n *node) waitFor(what string, condition func(postgres.Status) bool) postgres.Status {
	n.t.Helper()
	deadline := time.Now().Add(callTimeout / 2)
	for {
		st := n.ctl.Observe(n.callContext())
		if condition(st) {
			return st
		}
		if time.Now().After(deadline) {
			log := ""
			if n.srv != nil {
				log = n.srv.LogTail()
			}
			n.t.Fatalf("%s: timed out waiting until %s; last status %+v\n%s", n.setup.Name, what, st, log)
		}
		<-time.After(5 * time.Millisecond)
	}
}

// waitStreaming waits until the node streams from another.
func (n *node) waitStreaming(from *node) postgres.Status {
	n.t.Helper()
	return n.waitFor("streaming from "+from.setup.Name, func(st postgres.Status) bool {
		return st.Responding && st.Streaming && st.UpstreamPort == from.setup.Port
	})
}

// waitReplayed waits until the node has replayed what another has written.
func (n *node) waitReplayed(from *node) {
	n.t.Helper()
	to := from.ctl.Observe(from.callContext())
	n.waitFor(fmt.Sprintf("at %X", uint64(to.Current)), func(st postgres.Status) bool {
		return st.Replayed >= to.Current
	})
}

// queryValue runs a statement as superuser and returns the first column of the last row.
func (n *node) queryValue(statement string) string {
	n.t.Helper()
	ctx := n.callContext()
	cfg, err := pgconn.ParseConfig(fmt.Sprintf("host=%s port=%d user=%s dbname=postgres sslmode=disable", n.setup.Host,
		n.setup.Port, n.setup.Superuser))
	n.must("connection settings", err)
	cfg.Password = n.setup.SuperuserPassword
	conn, err := pgconn.ConnectConfig(ctx, cfg)
	n.must("connect", err)
	defer func() { _ = conn.Close(ctx) }()
	results, err := conn.Exec(ctx, statement).ReadAll()
	n.must(statement, err)
	value := ""
	for _, r := range results {
		for _, row := range r.Rows {
			value = string(row[0])
		}
	}
	return value
}

// stop shuts the server down cleanly.
func (n *node) stop() {
	n.t.Helper()
	n.srv.Stop(syscall.SIGINT)
}

// hasFile reports whether a file exists in the data directory.
func (n *node) hasFile(elem ...string) bool {
	_, err := os.Lstat(filepath.Join(append([]string{n.setup.DataDir}, elem...)...))
	return err == nil
}
