package local

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// sessionRetryInterval is the interval at which a regular session is retried while the fallback is in use.
const sessionRetryInterval = 30 * time.Second

// agentSessionSettings returns the settings for the agent's sessions. They override limits meant for clients, which could make
// the server appear hung. Such limits can also be set per role or database, where a dry run does not see them.
func (s *Server) agentSessionSettings() map[string]string {
	session := map[string]string{
		"synchronous_commit": "local", "search_path": "pg_catalog", "statement_timeout": "0", "lock_timeout": "0",
		"idle_session_timeout":                "0",
		"idle_in_transaction_session_timeout": "0", "default_transaction_read_only": "off",
		"default_transaction_isolation": "read committed", // a standby rejects serializable transactions
		"role":                          "none",
	}
	if s.version >= 17 {
		session["transaction_timeout"] = "0"
		session["event_triggers"] = "off" // a login trigger can block all sessions
	}
	return session
}

// useServerDefault is a placeholder value that cancels an override in agentSessionSettings, so that the session can
// report the default.
const useServerDefault = "as clients"

// connectLocal connects to the local server as superuser and verifies its data directory. Commits on the connection do
// not wait for standbys.
//
// If the session is rejected, it retries without the preload libraries that ALTER ROLE or ALTER DATABASE may set, and
// then in template1. The cluster must not lose its primary because one database is inaccessible.
func (s *Server) connectLocal(ctx context.Context, params map[string]string) (*pgconn.PgConn, error) {
	conn, err := s.connectRegular(ctx, s.cfg.Database, params)
	var why *pgconn.PgError
	if err == nil || !errors.As(err, &why) || !refusesSession(why.Code) {
		s.setSessionProblem("")
		return conn, err
	}
	session := map[string]string{"session_preload_libraries": "", "local_preload_libraries": ""}
	maps.Copy(session, params)
	text := fmt.Sprintf("PostgreSQL rejects sessions of user %q in database %q (%s)",
		s.credentials(superuser).Username, s.cfg.Database, why.Message)
	for _, database := range []string{s.cfg.Database, "template1"} {
		if conn, again := s.connectRegular(ctx, database, session); again == nil {
			if database != s.cfg.Database {
				text += ", so the agent connects to " + database + ", which can make CREATE DATABASE fail"
			}
			s.setSessionProblem(text)
			return conn, nil
		}
	}
	s.setSessionProblem(text)
	return nil, err
}

// refusesSession reports whether a login's SQLSTATE concerns session setup, as opposed to authentication or the state
// of the server.
func refusesSession(code string) bool {
	switch code[:min(2, len(code))] {
	case "08", "28", "53", "57":
		return false
	}
	return true
}

func (s *Server) setSessionProblem(text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sessionProblem = text
}

func (s *Server) hasSessionProblem() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sessionProblem != ""
}

// connectRegular is connectLocal without the fallbacks.
func (s *Server) connectRegular(ctx context.Context, database string, params map[string]string) (*pgconn.PgConn,
	error) {
	if p, _ := pgproc.ReadInnerPID(s.cfg.DataDir); p.Status == "stopping" {
		return nil, s.classify(errStopping) // a rejected connection forks a process that delays the shutdown
	}
	host, port := s.localAddress(s.cfg.UseUnixSocket)
	session := s.agentSessionSettings()
	maps.Copy(session, params)
	maps.DeleteFunc(session, func(_, value string) bool { return value == useServerDefault })
	conn, err := s.connectWithSocketFallback(ctx, target{host: host, port: port, account: superuser, params: session, database: database})
	if err != nil {
		return nil, s.classify(err)
	}
	dir, err := pgsql.QueryText(ctx, conn, "SELECT pg_catalog.current_setting('data_directory')")
	if err != nil {
		pgsql.Close(conn)
		return nil, s.classify(err)
	}
	if !fsutil.SameFile(dir, s.cfg.DataDir) {
		pgsql.Close(conn)
		return nil, fmt.Errorf("%w: the server at %s port %d has the data directory %s, expected %s", errWrongServer, host, port, dir,
			s.cfg.DataDir)
	}
	return conn, nil
}
