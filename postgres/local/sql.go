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
)

// Each attempt to connect is bounded, beside the caller's context. A server that gets all of its clients back at once
// begins a process for one after the other, also for those who have given up meanwhile. Whoever gives up early waits at
// the end of the queue again, and when everybody does so, nobody gets in.
const (
	dialTimeout   = 3 * time.Second  // until its machine answers
	answerTimeout = 20 * time.Second // until it has let this program in
	queueTimeout  = time.Second      // beside our own clients, before the other queue is tried
)

// target is one server to connect to, and as whom.
type target struct {
	host        string // a folder of unix sockets when it begins with a slash
	port        int
	as          who
	params      map[string]string // settings of the session
	replication bool
	database    string // empty: that of the configuration
}

// connect opens a connection. A server that has another password than the configuration is tried with the one before:
// see accounts.
func (s *Server) connect(ctx context.Context, t target) (*pgconn.PgConn, error) {
	a := s.accounts.get(t.as)
	conn, err := s.connectAs(ctx, t, a.now)
	if err == nil {
		s.accounts.note(t, a.now, denial{})
	}
	if !wrongPassword(err) {
		return conn, err
	}
	if a.former != (Credentials{}) {
		if conn, err := s.connectAs(ctx, t, a.former); err == nil {
			s.accounts.note(t, a.now, denial{former: true})
			return conn, nil
		}
	}
	s.accounts.note(t, a.now, denial{by: "?"})
	return nil, err
}

// connectAs opens a connection. Passwords are handed over in memory; nothing of libpq's environment counts but the
// default folder of unix sockets.
func (s *Server) connectAs(ctx context.Context, t target, a Credentials) (*pgconn.PgConn, error) {
	info := append(s.login(a, t.host, t.port, "/dev/null"), keyword{"target_session_attrs", "any"})
	cfg, err := pgconn.ParseConfig(info.String())
	if err != nil {
		return nil, fmt.Errorf("connection settings of %s: %w", a, err)
	}
	cfg.Password, cfg.Database = a.Password, cmp.Or(t.database, cfg.Database)
	cfg.ConnectTimeout = answerTimeout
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
		cfg.ValidateConnect = takesWrites
		if until, ok := ctx.Deadline(); ok { // one that is gone leaves time for the others
			cfg.ConnectTimeout = min(answerTimeout, time.Until(until)/time.Duration(more+1))
		}
	}
	if cfg.TLSConfig != nil && len(cfg.Fallbacks) > 0 {
		again := secondTry{dial: cfg.DialFunc, parked: map[string]net.Conn{}}
		defer again.end()
		cfg.DialFunc = again.connect
	}
	return pgconn.ConnectConfig(ctx, cfg)
}

// takesWrites refuses a replica among several servers. They say what they are at the start of a session (PostgreSQL 14
// and later).
func takesWrites(_ context.Context, conn *pgconn.PgConn) error {
	if conn.ParameterStatus("in_hot_standby") == "on" {
		return errors.New("it is a replica")
	}
	return nil
}

// localAddress is where this program reaches its own server. What the running server says of itself in postmaster.pid
// comes first, because it may still use the port of an older configuration.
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
	return "", port // the default folder
}

// errWrongServer says that another server has this one's address.
var errWrongServer = errors.New("another server answers at this server's address")

// errStopping says that the server lets nobody in any more.
var errStopping = errors.New("the server is shutting down")

// pastTheQueue connects to the own server, by its socket when its port takes too long: a server takes connections from
// each of them in turn, so that clients who crowd at the port do not keep out who is to end their waiting. Where
// pg_hba.conf has no line for the socket, it is the port all the same.
func (s *Server) pastTheQueue(ctx context.Context, t target) (*pgconn.PgConn, error) {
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
	if conn, err := s.connectAs(ctx, socket, s.accounts.get(t.as).now); err == nil {
		return conn, nil
	}
	return s.connect(ctx, t)
}

// classify gives an error of connecting or asking the meaning that the caller branches on: ErrNotRunning, ErrStarting,
// or neither.
func (s *Server) classify(err error) error {
	var pgErr *pgconn.PgError
	if errors.As(err, &pgErr) {
		text := strings.ToLower(pgErr.Message)
		if pgErr.Code == "57P03" && !strings.Contains(text, "shutting down") {
			return fmt.Errorf("%w: %s", postgres.ErrStarting, pgErr.Message)
		}
		return err
	}
	p, _ := readPID(s.cfg.DataDir)
	if !isPostmaster(p.pid, s.cfg.DataDir) {
		return fmt.Errorf("%w: %w", postgres.ErrNotRunning, err)
	}
	refused := errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, fs.ErrNotExist)
	if p.status == "starting" || refused && p.status == "" {
		return fmt.Errorf("%w: %w", postgres.ErrStarting, err)
	}
	return err
}

// closeConn says good-bye without waiting long.
func closeConn(conn *pgconn.PgConn) {
	if conn == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(),
		time.Second) // also after the caller's has ended
	defer cancel()
	_ = conn.Close(ctx) // nothing is lost when the server does not hear it
}

// queryText runs a statement and returns the first column of its first row; empty without a row or for NULL.
func queryText(ctx context.Context, conn *pgconn.PgConn, sql string, args ...string) (string, error) {
	values := make([][]byte, len(args))
	for i, arg := range args {
		values[i] = []byte(arg)
	}
	result := conn.ExecParams(ctx, sql, values, nil, nil, nil).Read()
	if result.Err != nil {
		return "", result.Err
	}
	if len(result.Rows) == 0 || len(result.Rows[0]) == 0 {
		return "", nil
	}
	return string(result.Rows[0][0]), nil
}

// execute runs statements of the simple protocol; the caller has quoted what is in them.
func execute(ctx context.Context, conn *pgconn.PgConn, sql string) error {
	return conn.Exec(ctx, sql).Close()
}

// quoteIdent quotes a name for SQL.
func quoteIdent(name string) string {
	return `"` + strings.ReplaceAll(name, `"`, `""`) + `"`
}

// quoteLiteral quotes a text for SQL, whatever standard_conforming_strings is.
func quoteLiteral(text string) string {
	if strings.ContainsRune(text, '\\') {
		return ` E'` + strings.NewReplacer(`\`, `\\`, `'`, `''`).Replace(text) + `'`
	}
	return `'` + strings.ReplaceAll(text, `'`, `''`) + `'`
}
