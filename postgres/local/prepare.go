package local

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/callbacks/exec"
	"github.com/pgregent/pgregent/postgres/local/internal/op"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// PrepareCluster implements postgres.Bootstrapper. In the same order as Patroni, it sets the superuser's password, runs
// PostBootstrap, creates the replication user, and creates the rewind user with access to the four functions that
// pg_rewind calls. Each step can be repeated. It returns when everything is committed.
func (s *Server) PrepareCluster(ctx context.Context) (err error) {
	defer op.Wrap(&err, "prepare cluster")
	conn, err := s.connectLocal(ctx, quietSession())
	if err != nil {
		return err
	}
	defer pgsql.Close(conn)
	if err := s.setRole(ctx, conn, s.credentials(superuser), "SUPERUSER LOGIN"); err != nil {
		return fmt.Errorf("superuser: %w", err)
	}
	if err := s.runPostBootstrap(ctx); err != nil {
		return err
	}
	if s.credentials(replication).Username != s.credentials(superuser).Username {
		if err := s.setRole(ctx, conn, s.credentials(replication), "REPLICATION LOGIN"); err != nil {
			return fmt.Errorf("replication user: %w", err)
		}
	}
	if s.credentials(rewind).Username != s.credentials(superuser).Username {
		if err := s.prepareRewindUser(ctx, conn); err != nil {
			return fmt.Errorf("rewind user: %w", err)
		}
	}
	return s.saveSystemID()
}

// quietSession returns session settings that keep passwords out of the server log and pg_stat_activity (hazard E2).
// They require a superuser and are passed at session start.
func quietSession() map[string]string {
	return map[string]string{
		"log_statement": "none", "log_min_duration_statement": "-1", "log_min_duration_sample": "-1",
		"log_transaction_sample_rate": "0",
		"log_duration":                "off", "log_min_error_statement": "panic", "track_activities": "off",
		"statement_timeout": "0",
	}
}

// setRole creates a role or sets its password and attributes.
func (s *Server) setRole(ctx context.Context, conn *pgconn.PgConn, a Credentials, attributes string) error {
	found, err := pgsql.QueryText(ctx, conn, "SELECT 1 FROM pg_roles WHERE rolname = $1", a.Username)
	if err != nil {
		return err
	}
	statement := "CREATE ROLE " + pgsql.QuoteIdent(a.Username)
	if found != "" {
		statement = "ALTER ROLE " + pgsql.QuoteIdent(a.Username)
	}
	statement += " WITH " + attributes
	if a.Password != "" {
		statement += " PASSWORD " + pgsql.QuoteLiteral(a.Password)
	}
	// Extensions that log statements have their own settings. Setting them is harmless if they are not loaded.
	return pgsql.Exec(ctx, conn, `BEGIN; SET LOCAL "pg_stat_statements.track_utility" = off; SET LOCAL "pgaudit.log" = 'none'; `+statement+`; COMMIT`)
}

// prepareRewindUser creates the rewind user and grants it the functions that pg_rewind calls. If it is also the
// replication user, only the grants are added.
func (s *Server) prepareRewindUser(ctx context.Context, conn *pgconn.PgConn) error {
	if s.credentials(rewind).Username != s.credentials(replication).Username {
		if err := s.setRole(ctx, conn, s.credentials(rewind), "LOGIN"); err != nil {
			return err
		}
	}
	var b strings.Builder
	b.WriteString("BEGIN;")
	for _, function := range []string{
		"pg_ls_dir(text, boolean, boolean)", "pg_stat_file(text, boolean)",
		"pg_read_binary_file(text)", "pg_read_binary_file(text, bigint, bigint, boolean)",
	} {
		fmt.Fprintf(&b, "GRANT EXECUTE ON FUNCTION pg_catalog.%s TO %s;", function, pgsql.QuoteIdent(s.credentials(rewind).Username))
	}
	b.WriteString("COMMIT")
	return pgsql.Exec(ctx, conn, b.String())
}

// runPostBootstrap runs the operator's script with a connection string, without a password, as its last argument.
func (s *Server) runPostBootstrap(ctx context.Context) error {
	if s.cfg.PostBootstrap == "" {
		return nil
	}
	words, err := exec.Split(s.cfg.PostBootstrap)
	if err != nil || len(words) == 0 {
		return fmt.Errorf("invalid post_bootstrap command %q: %w", s.cfg.PostBootstrap, err)
	}
	host, port := s.localAddress(s.cfg.UseUnixSocket)
	env, remove, err := s.scriptPassFile(s.credentials(superuser), host, port)
	if err != nil {
		return err
	}
	defer remove()
	env = append(env, "PGOPTIONS=-c synchronous_commit=local -c statement_timeout=0")
	args := append(words[1:], s.scriptConnInfo(s.credentials(superuser), host, port))
	ctx, cancel := exec.WithTimeout(ctx, s.cfg.PostBootstrapTimeout)
	defer cancel()
	if _, err := s.run(ctx, tool{program: words[0], args: args, env: env, dir: ".", userProgram: true, echoOutput: true}); err != nil {
		return fmt.Errorf("post_bootstrap: %w", err)
	}
	return nil
}
