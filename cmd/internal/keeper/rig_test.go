//go:build linux

package keeper

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/proxy"
	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/internal/testing/testserver/certs"
	"github.com/pgregent/pgregent/postgres"
)

func TestMain(m *testing.M) { os.Exit(pgtest.Main(m)) }

// patience bounds every wait.
const patience = time.Minute

// The role plain may log in without TLS, and postgres without a password.
const hba = `hostssl all postgres all trust
host all plain all scram-sha-256
hostssl all all all scram-sha-256
hostssl replication all all scram-sha-256
`

// A server is a real PostgreSQL server with TLS.
type server struct {
	*pgtest.Server
	bin       string
	port      int
	roots     *x509.CertPool
	databases atomic.Int32
}

func startServer(t *testing.T, version string, options ...string) *server {
	s := &server{bin: pgtest.BinDir(t, version), port: pgtest.FreePort(t), roots: x509.NewCertPool()}
	dir := filepath.Join(t.TempDir(), "data")
	out, err := exec.Command(pgtest.CachingInitdb(t, version), "-D", dir, "-U", "postgres", "-E", "UTF8", "--no-locale", "-N").CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "pg_hba.conf"), []byte(hba), 0o600))
	authority := certs.New(t)
	authority.IssueServerCert("server")
	ca, err := os.ReadFile(authority.File("ca.pem"))
	require.NoError(t, err)
	s.roots.AppendCertsFromPEM(ca)
	s.Server = pgtest.Start(t, postgres.Command{Path: filepath.Join(s.bin, "postgres"), Args: append([]string{"-D", dir, "-p", fmt.Sprint(s.port),
		"-h", "127.0.0.1", "-k", "", "-F", "-l", "--max_prepared_transactions=2",
		"--ssl_cert_file=" + authority.File("server.pem"), "--ssl_key_file=" + authority.File("server.key")}, options...)})
	require.Eventually(t, func() bool {
		conn, err := pgconn.Connect(t.Context(), s.connString("user=postgres"))
		return err == nil && conn.Close(t.Context()) == nil
	}, patience, 10*time.Millisecond)
	run(t, connect(t, s.connString("user=postgres")),
		"CREATE ROLE reader; CREATE USER app PASSWORD 'secret' IN ROLE reader; CREATE USER plain PASSWORD 'secret'")
	return s
}

func (s *server) connString(more string) string {
	return fmt.Sprintf("host=127.0.0.1 port=%d sslmode=require %s", s.port, more)
}

// cluster is a topology that the test controls. All its members are the same server.
type cluster struct {
	mu                   sync.Mutex
	topology             proxy.Topology
	outdated             chan struct{}
	isPaused, isPrepared atomic.Bool
	unmoved              atomic.Int64
}

func (c *cluster) SetPaused(paused bool)     { c.isPaused.Store(paused) }
func (c *cluster) SetUnmoved(sessions int)   { c.unmoved.Store(int64(sessions)) }
func (c *cluster) SetPrepared(prepared bool) { c.isPrepared.Store(prepared) }

func (c *cluster) Topology() (proxy.Topology, <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.topology, c.outdated
}

func (c *cluster) change(f func(*proxy.Topology)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f(&c.topology)
	close(c.outdated)
	c.outdated = make(chan struct{})
}

type logBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *logBuffer) Write(data []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(data)
}

func (b *logBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// A rig is a proxy with a keeper, and a database of its own.
type rig struct {
	*Keeper
	t        *testing.T
	server   *server
	cluster  *cluster
	log      logBuffer
	database string
	admin    *pgconn.PgConn // a direct session of the superuser in that database
	kept     string         // the kept address
	forwards string         // the address that forwards
	leaders  int
}

func (s *server) newRig(t *testing.T) *rig {
	r := &rig{t: t, server: s, cluster: &cluster{outdated: make(chan struct{})}, database: fmt.Sprint("db", s.databases.Add(1))}
	creator := connect(t, s.connString("user=postgres"))
	run(t, creator, "CREATE DATABASE "+r.database+" OWNER app")
	require.NoError(t, creator.Close(t.Context()))
	r.admin = connect(t, s.connString("user=postgres dbname="+r.database))
	r.promote()

	var err error
	r.Keeper, err = New(Config{Cluster: r.cluster, Hold: patience, Log: slog.New(slog.NewTextHandler(&r.log, nil)),
		TLS: func(proxy.Server, string) *tls.Config { return &tls.Config{RootCAs: s.roots, ServerName: "127.0.0.1"} }})
	require.NoError(t, err)
	t.Cleanup(r.Close)
	p, err := proxy.New(proxy.Config{Source: r.cluster, TakeOver: r.TakeOver, Log: r.Log})
	require.NoError(t, err)
	t.Cleanup(func() { _ = p.Close() })
	r.Start(p)
	forwards, err := p.Listen(proxy.Primary, "127.0.0.1:0")
	require.NoError(t, err)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	r.Serve(listener)
	r.kept, r.forwards = listener.Addr().String(), forwards.String()
	return r
}

// promote makes another member the leader, which ends the connections to the former one.
func (r *rig) promote() {
	r.leaders++
	r.resume()
}

// resume names the primary, and withdraws a cutover.
func (r *rig) resume() {
	name := fmt.Sprint("pg", r.leaders)
	r.cluster.change(func(t *proxy.Topology) {
		*t = proxy.Topology{Primary: proxy.Server{Name: name, Address: fmt.Sprint("127.0.0.1:", r.server.port)}, Leader: name, Term: name}
	})
	r.await("the keeper resumes", func() bool { return !r.cluster.isPaused.Load() && !r.cluster.isPrepared.Load() })
}

func (r *rig) announce() {
	r.cluster.change(func(t *proxy.Topology) { t.Primary, t.Cutover, t.Preparing = proxy.Server{}, true, false })
}

func (r *rig) pause() {
	r.announce()
	r.await("the keeper pauses", r.cluster.isPaused.Load)
}

// switchover pauses the sessions, and then ends their backends as a shutdown does.
func (r *rig) switchover() {
	r.pause()
	r.stopBackends()
	r.promote()
}

const clientBackends = " FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid() AND backend_type = 'client backend'"

func (r *rig) stopBackends() {
	run(r.t, r.admin, "SELECT pg_terminate_backend(pid)"+clientBackends)
	r.awaitValue("SELECT count(*)"+clientBackends, "0")
}

func (r *rig) await(what string, condition func() bool) {
	r.t.Helper()
	require.Eventually(r.t, condition, patience, time.Millisecond, what)
}

func (r *rig) awaitValue(sql, want string) {
	r.t.Helper()
	r.await(sql, func() bool { return run(r.t, r.admin, sql) == want })
}

// awaitHeld waits until a request is being held.
func (r *rig) awaitHeld() {
	r.t.Helper()
	r.await("a request is held", func() bool {
		for _, s := range r.allSessions() {
			s.mu.Lock()
			isHeld := s.cancelHeld != nil
			s.mu.Unlock()
			if isHeld {
				return true
			}
		}
		return false
	})
}

func (r *rig) connString(address, more string) string {
	host, port, _ := net.SplitHostPort(address)
	return fmt.Sprintf("host=%s port=%s user=app password=secret dbname=%s %s", host, port, r.database, more)
}

// open logs in at the kept address.
func (r *rig) open(more ...string) *pgconn.PgConn {
	r.t.Helper()
	return connect(r.t, r.connString(r.kept, strings.Join(more, " ")))
}

func connect(t *testing.T, connString string) *pgconn.PgConn {
	t.Helper()
	conn, err := pgconn.Connect(t.Context(), connString)
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Conn().Close() })
	return conn
}

// try runs a simple query, and returns the values of its last row, separated by |.
func try(t *testing.T, conn *pgconn.PgConn, sql string) (row string, err error) {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	results, err := conn.Exec(ctx, sql).ReadAll()
	for _, result := range results {
		for _, values := range result.Rows {
			row = string(bytes.Join(values, []byte("|")))
		}
	}
	return row, err
}

func run(t *testing.T, conn *pgconn.PgConn, sql string) string {
	t.Helper()
	row, err := try(t, conn, sql)
	require.NoError(t, err, sql)
	return row
}

// runInBackground returns a channel for the error of a query.
func runInBackground(t *testing.T, conn *pgconn.PgConn, sql string) <-chan error {
	done := make(chan error, 1)
	go func() {
		_, err := try(t, conn, sql)
		done <- err
	}()
	return done
}

func requireCode(t *testing.T, err error, sqlstate string) *pgconn.PgError {
	t.Helper()
	var pgErr *pgconn.PgError
	require.ErrorAs(t, err, &pgErr)
	require.Equal(t, sqlstate, pgErr.Code, pgErr.Message)
	return pgErr
}

// requireTerminated checks that the next message on conn is the error of a restart.
func requireTerminated(t *testing.T, conn *pgconn.PgConn) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	_, err := conn.ReceiveMessage(ctx)
	requireCode(t, err, adminShutdown)
}

// repeated is an endless stream of one byte.
type repeated byte

func (r repeated) Read(data []byte) (int, error) {
	for i := range data {
		data[i] = byte(r)
	}
	return len(data), nil
}

// onEachVersion runs the subtests on one server of each version. Each has a proxy and a database of its own.
func onEachVersion(t *testing.T, subtests map[string]func(*testing.T, *rig)) {
	for _, version := range pgtest.Versions() {
		t.Run("pg"+version, func(t *testing.T) {
			s := startServer(t, version)
			for name, subtest := range subtests {
				t.Run(name, func(t *testing.T) { subtest(t, s.newRig(t)) })
			}
		})
	}
}
