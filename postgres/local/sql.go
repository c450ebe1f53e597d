package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
)

// Connection timeouts, in addition to the caller's context. When all clients reconnect at once, the server forks a
// backend for each in turn, even for those that have given up. A client that gives up early rejoins the end of the
// queue, and if all do, none gets through. The login timeout is therefore long.
const (
	dialTimeout    = 3 * time.Second  // for the network connection
	connectTimeout = 20 * time.Second // for the login
	queueTimeout   = time.Second      // for the local TCP port, before the Unix socket is tried
)

// target identifies a server and the account to connect with.
type target struct {
	host        string // a Unix socket directory if it starts with a slash
	port        int
	account     accountKind
	params      map[string]string // session settings
	replication bool
	database    string // empty: Config.Database
}

// connect opens a connection. If the current password is rejected, it tries the previous one; see account.
func (s *Server) connect(ctx context.Context, t target) (*pgconn.PgConn, error) {
	a := s.accounts.get(t.account)
	conn, err := s.connectAs(ctx, t, a.current)
	if err == nil {
		s.accounts.recordLogin(t, a.current, rejection{})
	}
	if !isWrongPassword(err) {
		return conn, err
	}
	if a.previous != (Credentials{}) {
		if conn, err := s.connectAs(ctx, t, a.previous); err == nil {
			s.accounts.recordLogin(t, a.current, rejection{previousWorks: true})
			return conn, nil
		}
	}
	s.accounts.recordLogin(t, a.current, rejection{address: "?"})
	return nil, err
}

// connectAs opens a connection with the given credentials. The password is passed in memory. Of libpq's environment,
// only the default socket directory applies.
func (s *Server) connectAs(ctx context.Context, t target, a Credentials) (*pgconn.PgConn, error) {
	info := append(s.connInfo(a, t.host, t.port, "/dev/null"), keyword{"target_session_attrs", "any"})
	cfg, err := pgconn.ParseConfig(info.String())
	if err != nil {
		return nil, fmt.Errorf("connection settings of %s: %w", a, err)
	}
	cfg.Password, cfg.Database = a.Password, cmp.Or(t.database, cfg.Database)
	cfg.ConnectTimeout = connectTimeout
	cfg.DialFunc = (&net.Dialer{Timeout: dialTimeout}).DialContext
	cfg.RuntimeParams = map[string]string{"application_name": "pgregent", "client_encoding": "UTF8"}
	if t.replication {
		cfg.RuntimeParams["replication"] = "true"
	} else {
		// Functions that users create in other schemas must not run with the agent's privileges (CVE-2018-1058).
		cfg.RuntimeParams["search_path"] = "pg_catalog"
	}
	maps.Copy(cfg.RuntimeParams, t.params)
	if more := strings.Count(t.host, ","); more > 0 {
		cfg.ValidateConnect = requirePrimary
		if until, ok := ctx.Deadline(); ok { // an unreachable host must leave time for the others
			cfg.ConnectTimeout = min(connectTimeout, time.Until(until)/time.Duration(more+1))
		}
	}
	if cfg.TLSConfig != nil && len(cfg.Fallbacks) > 0 {
		again := reusingDialer{dial: cfg.DialFunc, parked: map[string]net.Conn{}}
		defer again.closeParked()
		cfg.DialFunc = again.connect
	}
	return pgconn.ConnectConfig(ctx, cfg)
}

// requirePrimary rejects a replica when choosing among several hosts. PostgreSQL 14 and later report in_hot_standby at
// session start.
func requirePrimary(_ context.Context, conn *pgconn.PgConn) error {
	if conn.ParameterStatus("in_hot_standby") == "on" {
		return errors.New("the server is a standby")
	}
	return nil
}

// localAddress returns the address of the local server. It prefers postmaster.pid, because the running server may still
// use the port of an older configuration.
func (s *Server) localAddress(unixSocket bool) (host string, port int) {
	host, port = localHost(s.hosts), s.port
	data, err := os.ReadFile(s.data("postmaster.pid"))
	lines := strings.Split(string(data), "\n")
	if err == nil && len(lines) > 4 {
		var n int
		if _, err := fmt.Sscanf(lines[3], "%d", &n); err == nil && n > 0 && n < 65536 {
			port = n
		}
	}
	if !unixSocket {
		return host, port
	}
	if err == nil && len(lines) > 4 && filepath.IsAbs(lines[4]) {
		return lines[4], port
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.configured != nil {
		for dir := range strings.SplitSeq(s.configured.parameters["unix_socket_directories"], ",") {
			if dir = strings.TrimSpace(dir); filepath.IsAbs(dir) {
				return dir, port
			}
		}
	}
	return "", port // the default socket directory
}

// errWrongServer reports that a different server is listening at the local server's address.
var errWrongServer = errors.New("a different PostgreSQL server is listening on this member's address")

// errStopping reports that the server is shutting down and rejects connections.
var errStopping = errors.New("the server is shutting down")

// connectWithSocketFallback connects to the local server, falling back to its Unix socket if TCP is slow. The postmaster accepts
// from each listen socket in turn, so a TCP backlog does not block the agent. If the socket fails too, for example
// because pg_hba.conf lacks a line for it, TCP is tried again.
func (s *Server) connectWithSocketFallback(ctx context.Context, t target) (*pgconn.PgConn, error) {
	ctx, cancel := context.WithTimeout(ctx, 3*queueTimeout)
	defer cancel()
	first, cancel := context.WithTimeout(ctx, queueTimeout)
	defer cancel()
	conn, err := s.connect(first, t)
	if err == nil || first.Err() == nil || s.cfg.UseUnixSocket {
		return conn, err
	}
	socket := t
	socket.host, socket.port = s.localAddress(true)
	if conn, err := s.connectAs(ctx, socket, s.accounts.get(t.account).current); err == nil {
		return conn, nil
	}
	return s.connect(ctx, t)
}

// classify wraps a connection or query error in ErrNotRunning or ErrStarting where they apply.
func (s *Server) classify(err error) error {
	var pgErr *pgconn.PgError
	if errors.As(err, &pgErr) {
		text := strings.ToLower(pgErr.Message)
		if pgErr.Code == "57P03" && !strings.Contains(text, "shutting down") {
			return fmt.Errorf("%w: %s", postgres.ErrStarting, pgErr.Message)
		}
		return err
	}
	p, _ := pgproc.ReadPID(s.cfg.DataDir)
	if !pgproc.IsPostmaster(p.PID, s.cfg.DataDir) {
		return fmt.Errorf("%w: %w", postgres.ErrNotRunning, err)
	}
	refused := errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, fs.ErrNotExist)
	if p.Status == "starting" || refused && p.Status == "" {
		return fmt.Errorf("%w: %w", postgres.ErrStarting, err)
	}
	return err
}
