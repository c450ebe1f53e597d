package upgrade

import (
	"context"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// connector opens a superuser session in a database.
type connector func(ctx context.Context, database string) (*pgconn.PgConn, error)

// connectToRunningServer is the connector for the member's running server. An empty name selects the agent's database.
func (u *Upgrader) connectToRunningServer(ctx context.Context, database string) (*pgconn.PgConn, error) {
	if database == "" {
		return u.Client.ConnectLocal(ctx, nil)
	}
	return u.Client.ConnectLocalWithoutFallback(ctx, database, nil)
}

// withSession calls f with a new session in a database.
func (connect connector) withSession(ctx context.Context, database string, f func(*pgconn.PgConn) error) error {
	conn, err := connect(ctx, database)
	if err != nil {
		return err
	}
	defer pgsql.Close(conn)
	return f(conn)
}

// exec runs statements in a new session.
func (connect connector) exec(ctx context.Context, database, sql string) error {
	return connect.withSession(ctx, database, func(conn *pgconn.PgConn) error { return pgsql.Exec(ctx, conn, sql) })
}

// queryJSON runs a query that returns one JSON value in a new session, and decodes that into result. NULL leaves result
// unchanged.
func (connect connector) queryJSON(ctx context.Context, database, sql string, result any) error {
	return connect.withSession(ctx, database, func(conn *pgconn.PgConn) error {
		return pgsql.QueryJSON(ctx, conn, result, sql)
	})
}
