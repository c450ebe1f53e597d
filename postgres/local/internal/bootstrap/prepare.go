package bootstrap

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/internal/sys/cmdline"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/local/internal/programs"
)

// PrepareCluster implements local.Server.PrepareCluster, which documents it.
func (b *Bootstrapper) PrepareCluster(ctx context.Context) (err error) {
	defer fsutil.WrapError(&err, "prepare cluster")
	conn, err := b.client.ConnectLocal(ctx, pgclient.PasswordHidingSettings())
	if err != nil {
		return err
	}
	defer pgsql.Close(conn)
	if err := b.ensureRole(ctx, conn, b.client.WorkingCredentials(pgclient.Superuser), "SUPERUSER LOGIN"); err != nil {
		return fmt.Errorf("cannot set up the superuser: %w", err)
	}
	if err := b.runPostBootstrap(ctx); err != nil {
		return err
	}
	if b.client.WorkingCredentials(pgclient.Replication).Username != b.client.WorkingCredentials(pgclient.Superuser).Username {
		if err := b.ensureRole(ctx, conn, b.client.WorkingCredentials(pgclient.Replication), "REPLICATION LOGIN"); err != nil {
			return fmt.Errorf("cannot set up the replication user: %w", err)
		}
	}
	if b.client.WorkingCredentials(pgclient.Rewind).Username != b.client.WorkingCredentials(pgclient.Superuser).Username {
		if err := b.prepareRewindUser(ctx, conn); err != nil {
			return fmt.Errorf("cannot set up the rewind user: %w", err)
		}
	}
	return b.dir.SaveSystemID()
}

// ensureRole creates a role or sets its password and attributes.
func (b *Bootstrapper) ensureRole(ctx context.Context, conn *pgconn.PgConn, a pgclient.Credentials, attributes string) error {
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
	return pgsql.Exec(ctx, conn, statement)
}

// prepareRewindUser creates the rewind user and grants it the functions that pg_rewind calls. If it is also the
// replication user, only the grants are added.
func (b *Bootstrapper) prepareRewindUser(ctx context.Context, conn *pgconn.PgConn) error {
	if b.client.WorkingCredentials(pgclient.Rewind).Username != b.client.WorkingCredentials(pgclient.Replication).Username {
		if err := b.ensureRole(ctx, conn, b.client.WorkingCredentials(pgclient.Rewind), "LOGIN"); err != nil {
			return err
		}
	}
	return pgsql.Exec(ctx, conn, b.client.RewindGrantSQL())
}

// runPostBootstrap runs the operator's script with a connection string, without a password, as its last argument.
func (b *Bootstrapper) runPostBootstrap(ctx context.Context) error {
	if b.cfg.PostBootstrap == "" {
		return nil
	}
	words, err := cmdline.Parse(b.cfg.PostBootstrap)
	if err != nil {
		return fmt.Errorf("post_bootstrap: %w", err)
	}
	host, port := b.client.SuperuserAddress()
	env, remove, err := b.client.CreateScriptPassFile(b.client.WorkingCredentials(pgclient.Superuser), host, port)
	if err != nil {
		return err
	}
	defer remove()
	env = append(env, "PGOPTIONS=-c synchronous_commit=local -c statement_timeout=0")
	args := append(words[1:], b.client.ScriptConnInfo(b.client.WorkingCredentials(pgclient.Superuser), host, port))
	ctx, cancel := cmdline.WithTimeout(ctx, b.cfg.PostBootstrapTimeout)
	defer cancel()
	if _, err := b.programs.Run(ctx, programs.Invocation{Program: words[0], Args: args, Env: env, Dir: ".", IsUserProgram: true, EchoOutput: true}); err != nil {
		return fmt.Errorf("post_bootstrap: %w", err)
	}
	return nil
}
