// Package bouncerserver runs PgBouncer for tests. The environment variable PGREGENT_PGBOUNCER holds the path of the
// executable. PgBouncer refuses to run as root, so TestMain must call postgrestest.Main.
package bouncerserver

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// configTemplate configures transaction pooling with two users: admin, and Server.User.
const configTemplate = `[databases]
* = host=%s port=%s
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = %d
unix_socket_dir =
auth_type = plain
auth_file = users
admin_users = admin
pool_mode = transaction
max_prepared_statements = 100
default_pool_size = 10
%s
`

// Server is a PgBouncer process owned by a test.
type Server struct {
	Port int
	// User is the role of the clients. It is postgres unless the test changes it before Start. Its password is super-secret.
	User string

	t   testing.TB
	dir string
	cmd *exec.Cmd // nil while not running
}

// New allocates a port but does not start the process. If PgBouncer is not installed, the test is skipped, or fails if
// the environment variable PGREGENT_REQUIRE is 1.
func New(t testing.TB) *Server {
	t.Helper()
	if os.Getenv("PGREGENT_PGBOUNCER") == "" {
		pgtest.SkipOrFail(t, "PgBouncer not found: run make deps or set PGREGENT_PGBOUNCER")
	}
	s := &Server{Port: postgrestest.FreePort(t), User: "postgres", t: t, dir: t.TempDir()}
	t.Cleanup(s.Kill)
	return s
}

// AdminDSN returns the connection string of the admin console.
func (s *Server) AdminDSN() string {
	return fmt.Sprintf("postgres://admin:console@127.0.0.1:%d/pgbouncer", s.Port)
}

// DSN returns the connection string for clients.
func (s *Server) DSN() string {
	return fmt.Sprintf("postgres://%s:super-secret@127.0.0.1:%d/postgres?sslmode=disable", s.User, s.Port)
}

// Start starts PgBouncer and waits until it listens. server is the host:port of PostgreSQL. more are additional
// configuration lines, which override the defaults.
func (s *Server) Start(server string, more ...string) {
	s.t.Helper()
	host, port, err := net.SplitHostPort(server)
	if err != nil {
		s.t.Fatal(err)
	}
	for file, text := range map[string]string{
		"users": `"` + s.User + `" "super-secret"` + "\n" + `"admin" "console"` + "\n",
		"ini":   fmt.Sprintf(configTemplate, host, port, s.Port, strings.Join(more, "\n")),
	} {
		if err := os.WriteFile(filepath.Join(s.dir, file), []byte(text), 0o600); err != nil {
			s.t.Fatal(err)
		}
	}
	log, err := os.OpenFile(filepath.Join(s.dir, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		s.t.Fatal(err)
	}
	defer func() { _ = log.Close() }()
	s.cmd = exec.Command(os.Getenv("PGREGENT_PGBOUNCER"), "ini")
	s.cmd.Dir, s.cmd.Stdout, s.cmd.Stderr = s.dir, log, log
	s.cmd.SysProcAttr = osproc.Attr{DieWithParent: true}.SysProcAttr()
	if err := s.cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for began := time.Now(); ; <-tick.C {
		conn, err := net.Dial("tcp", fmt.Sprintf("127.0.0.1:%d", s.Port))
		if err == nil {
			_ = conn.Close()
			return
		}
		if time.Since(began) > 10*time.Second {
			s.t.Fatalf("PgBouncer is not listening:\n%s", s.Log())
		}
	}
}

// Signal sends sig, such as SIGSTOP, to the process.
func (s *Server) Signal(sig syscall.Signal) {
	s.t.Helper()
	if err := s.cmd.Process.Signal(sig); err != nil {
		s.t.Fatal(err)
	}
}

// Kill kills the process and waits for it to exit.
func (s *Server) Kill() {
	if s.cmd == nil {
		return
	}
	_ = s.cmd.Process.Kill()
	_ = s.cmd.Wait()
	s.cmd = nil
	if s.t.Failed() {
		s.t.Logf("PgBouncer's log:\n%s", s.Log())
	}
}

// Log returns the contents of PgBouncer's log.
func (s *Server) Log() string {
	text, _ := os.ReadFile(filepath.Join(s.dir, "log"))
	return string(text)
}
