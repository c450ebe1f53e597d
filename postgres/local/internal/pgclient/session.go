package pgclient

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

// SessionRetryInterval is the interval at which a regular session is retried while the fallback is in use.
const SessionRetryInterval = 30 * time.Second

// ConnectLocal connects to the local server as superuser and verifies its data directory. Commits on the connection do
// not wait for standbys.
//
// If the session is rejected, it retries without the preload libraries that ALTER ROLE or ALTER DATABASE may set, and
// then in template1. The cluster must not lose its primary because one database is inaccessible.
func (cl *Client) ConnectLocal(ctx context.Context, params map[string]string) (*pgconn.PgConn, error) {
	conn, err := cl.ConnectLocalWithoutFallback(ctx, cl.cfg.Database, params)
	var why *pgconn.PgError
	if err == nil || !errors.As(err, &why) || !isSessionSetupError(why.Code) {
		cl.setSessionProblem("")
		return conn, err
	}
	session := map[string]string{"session_preload_libraries": "", "local_preload_libraries": ""}
	maps.Copy(session, params)
	text := fmt.Sprintf("PostgreSQL rejects sessions of user %q in database %q (%s)",
		cl.WorkingCredentials(Superuser).Username, cl.cfg.Database, why.Message)
	for _, database := range []string{cl.cfg.Database, "template1"} {
		if conn, again := cl.ConnectLocalWithoutFallback(ctx, database, session); again == nil {
			if database != cl.cfg.Database {
				text += ", so the agent connects to " + database + ", which can make CREATE DATABASE fail"
			}
			cl.setSessionProblem(text)
			return conn, nil
		}
	}
	cl.setSessionProblem("") // Nothing suggests that a setting of the role or the database is the cause.
	return nil, err
}

// isSessionSetupError reports whether a login's SQLSTATE concerns session setup, as opposed to authentication or the
// state of the server.
func isSessionSetupError(code string) bool {
	switch code[:min(2, len(code))] {
	case "08", "28", "53", "57":
		return false
	}
	return true
}

func (cl *Client) setSessionProblem(text string) {
	cl.mu.Lock()
	defer cl.mu.Unlock()
	cl.sessionProblem = text
}

// SessionProblem returns why the agent's regular session is rejected, or "".
func (cl *Client) SessionProblem() string {
	cl.mu.Lock()
	defer cl.mu.Unlock()
	return cl.sessionProblem
}

// ConnectLocalWithoutFallback is ConnectLocal without the fallbacks.
func (cl *Client) ConnectLocalWithoutFallback(ctx context.Context, database string, params map[string]string) (*pgconn.PgConn,
	error) {
	if p, _ := pgproc.ReadRawPIDFile(cl.dir.Path); p.Status == "stopping" {
		return nil, cl.ClassifyError(ErrStopping) // a rejected connection forks a process that delays the shutdown
	}
	conn, err := cl.connectSuperuser(ctx, database, params)
	if err != nil {
		return nil, cl.ClassifyError(err)
	}
	dir, err := pgsql.QueryText(ctx, conn, "SELECT pg_catalog.current_setting('data_directory')")
	if err != nil {
		pgsql.Close(conn)
		return nil, cl.ClassifyError(err)
	}
	if !fsutil.SameFile(dir, cl.dir.Path) {
		pgsql.Close(conn)
		host, port := cl.SuperuserAddress()
		return nil, fmt.Errorf("%w: the server at %s port %d has the data directory %s, expected %s", ErrWrongServer, host, port, dir,
			cl.dir.Path)
	}
	return conn, nil
}
