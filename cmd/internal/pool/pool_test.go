//go:build linux

package pool

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/proxy"
	"github.com/pgregent/pgregent/internal/pg/bouncer"
	"github.com/pgregent/pgregent/internal/security/pki"
	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/postgres"
)

func TestMain(m *testing.M) { os.Exit(pgtest.Main(m)) }

const (
	patience = time.Minute
	password = `it's "quoted"`
)

// scriptedCluster reports the topology that a test sets.
type scriptedCluster struct {
	isPaused atomic.Bool

	mu       sync.Mutex
	topology proxy.Topology
	outdated chan struct{}
}

func (c *scriptedCluster) SetPaused(paused bool) { c.isPaused.Store(paused) }

func (c *scriptedCluster) Topology() (proxy.Topology, <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.topology, c.outdated
}

func (c *scriptedCluster) change(f func(*proxy.Topology)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f(&c.topology)
	close(c.outdated)
	c.outdated = make(chan struct{})
}

// testbed is a pool in front of a real server.
type testbed struct {
	*Pool
	t       *testing.T
	cluster *scriptedCluster
	logFile string
}

func newCA(t *testing.T) pki.Secrets {
	secrets, err := pki.NewSecrets("demo")
	require.NoError(t, err)
	return secrets
}

// startServer starts PostgreSQL with the superuser app and a member's certificate, and returns its port and the CA.
func startServer(t *testing.T) (port int, ca string) {
	secrets, certs := newCA(t), pki.Dir(t.TempDir())
	authority, err := secrets.Authority()
	require.NoError(t, err)
	require.NoError(t, certs.SaveSecrets(secrets))
	require.NoError(t, certs.ReissueCertificate(authority, pki.Identity{Name: "pg1"}, time.Hour))
	bin, data := pgtest.BinDir(t, "15"), t.TempDir()
	initdb := exec.Command(filepath.Join(bin, "initdb"), "-N", "-U", "app", "-A", "scram-sha-256", "--pwfile", writeFile(t, password), data)
	output, err := initdb.CombinedOutput()
	require.NoError(t, err, "%s", output)
	port = pgtest.FreePort(t)
	pgtest.Start(t, postgres.Command{Path: filepath.Join(bin, "postgres"), Dir: data, Args: []string{"-D", data, "-F", "-l", "-k", "",
		"-p", strconv.Itoa(port), "--ssl-cert-file=" + certs.CertPath(), "--ssl-key-file=" + certs.KeyPath()}})
	require.Eventually(t, func() bool {
		return exec.Command(filepath.Join(bin, "pg_isready"), "-h", "127.0.0.1", "-p", strconv.Itoa(port)).Run() == nil
	}, patience, 10*time.Millisecond)
	return port, secrets.CACert
}

func writeFile(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func newConfig(t *testing.T, program string, port int, ca string) Config {
	cluster := &scriptedCluster{outdated: make(chan struct{}),
		topology: proxy.Topology{Primary: proxy.Server{Name: "pg1", Address: "pg1:5432"}, CACertificates: ca}}
	return Config{Program: program, Listen: fmt.Sprintf("127.0.0.1:%d", pgtest.FreePort(t)), Size: 5, User: "app", Password: password,
		ServerPort: port, Hold: patience, Cluster: cluster, Log: slog.New(slog.DiscardHandler)}
}

func start(t *testing.T, c Config) *testbed {
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	require.NoError(t, err)
	c.Log = slog.New(slog.NewTextHandler(log, nil))
	b := &testbed{t: t, cluster: c.Cluster.(*scriptedCluster), logFile: log.Name()}
	b.Pool, err = Start(t.Context(), c)
	require.NoError(t, err)
	t.Cleanup(func() {
		b.Close()
		_ = log.Close()
		t.Log(b.log())
	})
	return b
}

func (b *testbed) log() string {
	text, _ := os.ReadFile(b.logFile)
	return string(text)
}

func (b *testbed) eventually(what string, condition func() bool) {
	b.t.Helper()
	require.Eventually(b.t, condition, patience, 5*time.Millisecond, what)
}

// connect uses the settings that the pool prints for pgx.
func (b *testbed) connect(password string, timeout time.Duration) (*pgx.Conn, error) {
	line := strings.Split(b.DriverSettings(), "\n")[1]
	config, err := pgx.ParseConfig(strings.TrimPrefix(line, "pgx") + " user=app dbname=postgres")
	require.NoError(b.t, err)
	config.Password, config.ConnectTimeout = password, timeout
	conn, err := pgx.ConnectConfig(b.t.Context(), config)
	if err == nil {
		b.t.Cleanup(func() { _ = conn.Close(context.Background()) })
	}
	return conn, err
}

func (b *testbed) mustConnect() *pgx.Conn {
	conn, err := b.connect(password, patience)
	require.NoError(b.t, err)
	return conn
}

// query runs a prepared statement in the background.
func (b *testbed) query(conn *pgx.Conn) <-chan error {
	done := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(b.t.Context(), patience)
		defer cancel()
		_, err := conn.Exec(ctx, "SELECT $1::int", 1)
		done <- err
	}()
	return done
}

// process returns the running PgBouncer, as far as its files describe it.
func (b *testbed) process() *process {
	dir, err := os.Readlink(osproc.ProcPath(b.pid(), "cwd"))
	require.NoError(b.t, err)
	logins, err := os.ReadFile(osproc.ProcPath(b.pid(), "fd/0"))
	require.NoError(b.t, err)
	password := regexp.MustCompile(adminUser + `" "(.*)"`).FindSubmatch(logins)[1]
	console, err := pgconn.ParseConfig(fmt.Sprintf("host=%s/%s port=%d user=%s password=%s dbname=pgbouncer", dir, socketDir,
		b.address.Port(), adminUser, password))
	require.NoError(b.t, err)
	return &process{Pool: b.Pool, console: console}
}

func (b *testbed) pid() int {
	pids := slices.DeleteFunc(osproc.PIDs(), func(pid int) bool {
		ini, _ := os.ReadFile(filepath.Join(osproc.ProcPath(pid, "cwd"), iniFile))
		return !strings.Contains(string(ini), fmt.Sprintf("listen_port = %d\n", b.address.Port()))
	})
	require.Len(b.t, pids, 1)
	return pids[0]
}

// awaitCount waits until a column of SHOW POOLS has the given value for the application.
func (b *testbed) awaitCount(column, want string) {
	b.eventually(column+" is "+want, func() (isReached bool) {
		_ = b.process().command(b.t.Context(), func(c *bouncer.Console) error {
			pools, err := c.Query("SHOW POOLS", patience)
			isReached = slices.ContainsFunc(pools, func(p map[string]string) bool { return p["user"] == "app" && p[column] == want })
			return err
		})
		return isReached
	})
}

func TestPool(t *testing.T) {
	port, ca := startServer(t)
	for _, variable := range []string{"PGREGENT_PGBOUNCER_SYSTEM", "PGREGENT_PGBOUNCER"} {
		for name, test := range map[string]func(*testing.T, Config){
			"cutover": testCutover, "endless cutover": testEndlessCutover, "logins": testLogins, "certificates": testCertificates,
			"crash": testCrash, "cutover while growing": testCutoverWhileGrowing, "failed handshake": testFailedHandshake,
			"no password file": testNoPasswordFile, "late drain": testLateDrain, "stop while draining": testStopWhileDraining,
			"changed password": testChangedPassword, "session lifetime": testSessionLifetime,
			"reload during a login": testReloadDuringLogin,
		} {
			t.Run(variable+"/"+name, func(t *testing.T) {
				t.Parallel()
				if os.Getenv(variable) == "" {
					pgtest.SkipOrFail(t, "PgBouncer (.ci/deps installs it)")
				}
				test(t, newConfig(t, os.Getenv(variable), port, ca))
			})
		}
	}
}

// testSessionLifetime checks that a server session in constant use is replaced, because only a new one gets the settings of
// ALTER ROLE and ALTER DATABASE.
func testSessionLifetime(t *testing.T, c Config) {
	conn := start(t, c).mustConnect()
	sessions := map[int]bool{}
	for deadline := time.Now().Add(2 * time.Minute); len(sessions) < 2; {
		time.Sleep(100 * time.Millisecond) //nolint:forbidigo // This paces the load.
		require.True(t, time.Now().Before(deadline), "the session is still in use")
		var pid int
		require.NoError(t, conn.QueryRow(t.Context(), "SELECT pg_backend_pid()").Scan(&pid))
		sessions[pid] = true
	}
}

// testReloadDuringLogin checks that a reload does not abort a server login, after which PgBouncer would reject clients.
func testReloadDuringLogin(t *testing.T, c Config) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer func() { _ = listener.Close() }()
	server := fmt.Sprintf("127.0.0.1:%d", c.ServerPort)
	c.ServerPort = listener.Addr().(*net.TCPAddr).Port
	b := start(t, c)
	done := make(chan error, 1)
	go func() { _, err := b.connect(password, patience); done <- err }()
	login, err := listener.Accept()
	require.NoError(t, err)
	defer func() { _ = login.Close() }()
	require.NoError(t, listener.Close()) // No other login can succeed.

	console, err := bouncer.Open(t.Context(), b.process().console, patience)
	require.NoError(t, err)
	defer console.Close()
	reloaded := make(chan error, 1)
	go func() { reloaded <- console.Reload() }()
	time.Sleep(100 * time.Millisecond) //nolint:forbidigo // A reload that does not wait happens in this time.
	upstream, err := net.Dial("tcp", server)
	require.NoError(t, err)
	defer func() { _ = upstream.Close() }()
	go func() { _, _ = io.Copy(upstream, login) }()
	go func() { _, _ = io.Copy(login, upstream) }()
	require.NoError(t, <-done)
	require.NoError(t, <-reloaded)
}

func testCutover(t *testing.T, c Config) {
	b := start(t, c)
	open, next := b.mustConnect(), b.mustConnect()
	tx, err := open.Begin(t.Context())
	require.NoError(t, err)
	require.NoError(t, <-b.query(next))
	b.awaitCount("sv_idle", "1")
	b.eventually("two console sessions are open ahead of the cutover", func() bool {
		var clients []map[string]string
		_ = b.process().command(t.Context(), func(c *bouncer.Console) (err error) {
			clients, err = c.Query("SHOW CLIENTS", patience)
			return err
		})
		return len(slices.DeleteFunc(clients, func(c map[string]string) bool { return c["user"] != adminUser })) == 3
	})
	b.cluster.change(func(t *proxy.Topology) { t.Cutover = true })
	b.awaitCount("sv_idle", "0") // The pause closes idle server connections.
	require.NoError(t, <-b.query(open))
	require.False(t, b.cluster.isPaused.Load(), "a transaction is open")
	require.NoError(t, tx.Commit(t.Context()))
	b.eventually("the pause is acknowledged", b.cluster.isPaused.Load)

	held := b.query(next)
	b.cluster.change(func(t *proxy.Topology) { t.Cutover, t.Primary = false, proxy.Server{} })
	b.awaitCount("cl_waiting", "1")
	require.Empty(t, held)
	b.cluster.change(func(t *proxy.Topology) { t.Primary = proxy.Server{Name: "pg2", Address: "pg2:5432"} })
	require.NoError(t, <-held, "the statement must not depend on its earlier server connection")
	require.False(t, b.cluster.isPaused.Load())
	require.NotContains(t, b.log(), "WARN")
}

// testCutoverWhileGrowing announces cutovers while PgBouncer opens one server connection after another. If PAUSE aborted such a
// login, PgBouncer would refuse the transactions that begin just after RESUME.
func testCutoverWhileGrowing(t *testing.T, c Config) {
	c.Size = 30
	b := start(t, c)
	ctx, stop := context.WithCancelCause(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop(nil)
	for range c.Size {
		conn := b.mustConnect()
		clients.Go(func() {
			// The rest spreads the clients' arrivals, so that some come just after RESUME.
			for osproc.Sleep(ctx, rand.N(400*time.Millisecond)) == nil {
				if _, err := conn.Exec(t.Context(), "SELECT pg_sleep(0.1)"); err != nil {
					stop(err)
				}
			}
		})
	}
	for i := 1; i <= 30; i++ {
		b.cluster.change(func(t *proxy.Topology) { t.Cutover = true })
		b.eventually("the pause is acknowledged", b.cluster.isPaused.Load)
		b.cluster.change(func(t *proxy.Topology) { t.Cutover = false })
		b.eventually("the pool resumes", func() bool { return strings.Count(b.log(), "resumed the pool") == i })
		require.NoError(t, context.Cause(ctx))
	}
	require.NoError(t, b.process().command(t.Context(), func(console *bouncer.Console) error {
		databases, err := console.Query("SHOW DATABASES", patience)
		require.True(t, slices.ContainsFunc(databases, func(d map[string]string) bool { return d["pool_size"] == strconv.Itoa(c.Size) }))
		return err
	}))
}

func testEndlessCutover(t *testing.T, c Config) {
	c.Hold = time.Second
	b := start(t, c)
	conn := b.mustConnect()
	b.cluster.change(func(t *proxy.Topology) { t.Cutover = true })
	b.eventually("the pool gives up", func() bool { return strings.Contains(b.log(), "takes longer than --hold") })
	require.NoError(t, <-b.query(conn))
	require.False(t, b.cluster.isPaused.Load())
}

func testLogins(t *testing.T, c Config) {
	c.User, c.Password, c.UsersFile = "", "", writeFile(t, authFileLine("app", "outdated"))
	b := start(t, c)
	_, err := b.connect(password, patience)
	require.ErrorContains(t, err, "authentication failed")
	_, err = b.connect("outdated", time.Second)
	require.Error(t, err)
	b.eventually("the remedy is logged", func() bool { return strings.Contains(b.log(), "the role's current password") })
	require.NoError(t, os.WriteFile(c.UsersFile, []byte("; a comment\n"+authFileLine("app", password)), 0o600))
	b.eventually("the new password works", func() bool { _, err := b.connect(password, patience); return err == nil })

	require.NoError(t, os.WriteFile(c.UsersFile, []byte("app "+password), 0o600))
	b.eventually("the invalid file is reported", func() bool { return strings.Contains(b.log(), "line 1 of") })
	require.NoError(t, <-b.query(b.mustConnect()))
	require.NotContains(t, b.log(), "quoted")

	require.NoError(t, os.WriteFile(c.UsersFile, []byte(authFileLine("other", "secret")), 0o600))
	b.eventually("the removed login is refused", func() bool {
		_, err := b.connect(password, patience)
		return err != nil && strings.Contains(err.Error(), "authentication failed")
	})
}

// testChangedPassword changes the password on the server after the pool has logged in. PgBouncer words that failure differently.
func testChangedPassword(t *testing.T, c Config) {
	port, ca := startServer(t)
	b := start(t, newConfig(t, c.Program, port, ca))
	first, second := b.mustConnect(), b.mustConnect()
	_, err := first.Exec(t.Context(), "BEGIN; ALTER ROLE app PASSWORD 'new'; COMMIT; BEGIN")
	require.NoError(t, err)
	waiting := b.query(second)
	b.eventually("the failure is logged", func() bool { return strings.Contains(b.log(), "password authentication failed") })
	b.Close()
	require.Error(t, <-waiting)
	require.Contains(t, b.log(), "the role's current password")
}

func testCertificates(t *testing.T, c Config) {
	var ca string
	c.Cluster.(*scriptedCluster).change(func(next *proxy.Topology) { ca, next.CACertificates = next.CACertificates, newCA(t).CACert })
	b := start(t, c)
	b.eventually("the server is refused", func() bool {
		_, err := b.connect(password, 200*time.Millisecond)
		require.Error(t, err)
		return strings.Contains(b.log(), "certificate verify failed")
	})
	b.cluster.change(func(t *proxy.Topology) { t.CACertificates += ca })
	b.eventually("the new CA is trusted", func() bool { _, err := b.connect(password, time.Second); return err == nil })
}

func testCrash(t *testing.T, c Config) {
	c.UsersFile = writeFile(t, "")
	b := start(t, c)
	require.NoError(t, syscall.Kill(b.pid(), syscall.SIGKILL))
	b.eventually("PgBouncer runs again", func() bool { return strings.Count(b.log(), "pool is ready") == 2 })
	require.NoError(t, <-b.query(b.mustConnect()))

	_, err := b.connect("wrong", patience)
	require.Error(t, err)
	b.eventually("the login is reported", func() bool { return strings.Contains(b.log(), "authentication failed") })
	require.NoError(t, os.Remove(c.UsersFile)) // PgBouncer stays down until the file is back.
	require.NoError(t, syscall.Kill(b.pid(), syscall.SIGKILL))
	b.eventually("a start fails", func() bool { return strings.Count(b.log(), "the pool has stopped") >= 3 })
	assert.NotRegexp(t, "PgBouncer exited.*authentication failed", b.log(), "an earlier warning is not the reason for the exit")
	for _, address := range []string{c.Listen, fmt.Sprint(":", b.address.Port())} {
		_, err = net.Listen("tcp", address)
		require.ErrorIs(t, err, syscall.EADDRINUSE, "another program could get the application's connections")
	}
	require.NoError(t, os.WriteFile(c.UsersFile, nil, 0o600))
	b.eventually("PgBouncer runs again", func() bool { return strings.Count(b.log(), "pool is ready") == 3 })
	require.NoError(t, <-b.query(b.mustConnect()))

	_, err = Start(t.Context(), c)
	require.ErrorContains(t, err, "specify a free port", "two pools must not share a port")
	b.Close()
	require.NoError(t, <-b.query(start(t, c).mustConnect()), "the connections of a former pool must not block the port")
}

// testNoPasswordFile checks the files that a killed proxy would leave behind.
func testNoPasswordFile(t *testing.T, c Config) {
	b := start(t, c)
	dir := osproc.ProcPath(b.pid(), "cwd")
	files, err := os.ReadDir(dir)
	require.NoError(t, err)
	for _, file := range files {
		if file.Type().IsRegular() {
			text, err := os.ReadFile(filepath.Join(dir, file.Name()))
			require.NoError(t, err)
			require.NotContains(t, string(text), "quoted", file.Name())
		}
	}
}

// interceptLogins puts a relay between the pool and its server. A function that is sent to the channel gets the next connection
// before the server does.
func interceptLogins(t *testing.T, c *Config) chan<- func(net.Conn) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	address := fmt.Sprint("127.0.0.1:", c.ServerPort)
	c.ServerPort = listener.Addr().(*net.TCPAddr).Port
	faults := make(chan func(net.Conn), 2)
	forward := func(to, from net.Conn) {
		_, _ = io.Copy(to, from)
		_ = to.Close()
	}
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			if len(faults) > 0 {
				(<-faults)(client)
			}
			if server, err := net.Dial("tcp", address); err == nil {
				go forward(server, client)
				go forward(client, server)
			}
		}
	}()
	return faults
}

// ignoreLogin sends no response, and returns when PgBouncer gives up.
func ignoreLogin(conn net.Conn) { _, _ = io.Copy(io.Discard, conn) }

// testFailedHandshake shows the pool what it sees when PgBouncer overlooks a failure: an error in the log, and a login that remains
// in progress.
func testFailedHandshake(t *testing.T, c Config) {
	c.Hold = time.Hour
	faults := interceptLogins(t, &c)
	b := start(t, c)
	open, next := b.mustConnect(), b.mustConnect()
	tx, err := open.Begin(t.Context())
	require.NoError(t, err)
	faults <- func(conn net.Conn) {
		_, _ = io.CopyN(io.Discard, conn, 8) // SSLRequest
		_, _ = io.WriteString(conn, "S")
		_, _ = io.CopyN(io.Discard, conn, 1) // The handshake has begun.
		b.awaitCount("sv_login", "1")
		_ = conn.Close()
	}
	if b.program.minor < 19 {
		faults <- ignoreLogin
	}
	require.NoError(t, <-b.query(next))
	require.NoError(t, tx.Commit(t.Context()))
	b.awaitCount("sv_idle", "2") // The working connection is kept.
	b.eventually("a login may again last as long as the proxy holds it", func() bool {
		var settings []map[string]string
		_ = b.process().command(t.Context(), func(c *bouncer.Console) (err error) {
			settings, err = c.Query("SHOW CONFIG", patience)
			return err
		})
		return slices.ContainsFunc(settings, func(s map[string]string) bool {
			return s["key"] == "server_connect_timeout" && s["value"] == "3605"
		})
	})
}

// testLateDrain checks that the pool reports no success for a transaction that the leader has aborted. The leader's wait includes the
// pool's wait for a server login.
func testLateDrain(t *testing.T, c Config) {
	faults := interceptLogins(t, &c)
	b := start(t, c)
	open, next := b.mustConnect(), b.mustConnect()
	tx, err := open.Begin(t.Context())
	require.NoError(t, err)
	faults <- ignoreLogin
	held := b.query(next)
	b.awaitCount("sv_login", "1")
	b.cluster.change(func(t *proxy.Topology) { t.Cutover = true })
	_, err = tx.Exec(t.Context(), "SELECT pg_sleep(2.8), pg_terminate_backend(pg_backend_pid())")
	require.Error(t, err)
	b.cluster.change(func(t *proxy.Topology) { t.Cutover = false })
	require.NoError(t, <-held)
	require.Contains(t, b.log(), "failed to drain the pool")
}

func testStopWhileDraining(t *testing.T, c Config) {
	b := start(t, c)
	_, err := b.mustConnect().Begin(t.Context())
	require.NoError(t, err)
	require.NoError(t, <-b.query(b.mustConnect()))
	b.cluster.change(func(t *proxy.Topology) { t.Cutover = true })
	b.awaitCount("sv_idle", "0")
	b.Close()
	require.NotRegexp(t, "stopped responding|cannot be paused|--hold", b.log())
}

//make:test
func TestInvalidConfig(t *testing.T) {
	// This program is enough for every error that does not come from PgBouncer.
	failing := writeFile(t, "#!/bin/sh\n[ $1 = --version ] && exec echo PgBouncer 1.18.0\necho '[1] FATAL no reason' >&2; exit 1\n")
	require.NoError(t, os.Chmod(failing, 0o700))
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer func() { _ = taken.Close() }()
	for want, change := range map[string]func(*Config){
		"install the package pgbouncer":     func(c *Config) { c.Program = "/nonexistent/pgbouncer" },
		"does not report a version":         func(c *Config) { c.Program = "true" },
		"specify a loopback address":        func(c *Config) { c.Listen = "0.0.0.0:5432" },
		"specify a free port":               func(c *Config) { c.Listen = taken.Addr().String() },
		"--pool-size is 0":                  func(c *Config) { c.Size = 0 },
		"set PGUSER and PGPASSWORD":         func(c *Config) { c.Password = "" },
		"contains a line break":             func(c *Config) { c.Password = "a\nb" },
		"line 2 of":                         func(c *Config) { c.UsersFile = writeFile(t, "\"a\" \"b\"\napp:secret\n") },
		"line 1 of":                         func(c *Config) { c.UsersFile = writeFile(t, `"app" ""`) },
		"reserves the user name":            func(c *Config) { c.User = adminUser },
		"(exit status 1): FATAL no reason":  func(*Config) {},
		"make sure that the token is valid": func(c *Config) { *c = newConfig(t, failing, 1, ""); c.Hold = time.Millisecond },
	} {
		c := newConfig(t, failing, 1, "a certificate")
		change(&c)
		_, err := Start(t.Context(), c)
		require.ErrorContains(t, err, want)
	}
}
