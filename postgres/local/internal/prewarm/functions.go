package prewarm

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// function is a temporary function that is bound to a contrib library.
type function struct {
	name      string
	signature string
	library   string
	symbol    string
}

var (
	listFunction = function{
		name: "pgregent_buffers",
		signature: `(OUT id int4, OUT filenode oid, OUT spc oid, OUT db oid, OUT fork int2, OUT block int8,
			OUT dirty bool, OUT usage int2, OUT pins int4) RETURNS SETOF record`,
		library: "pg_buffercache",
		symbol:  "pg_buffercache_pages",
	}
	loadFunction = function{
		name:      "pgregent_prewarm",
		signature: "(regclass, text, text, int8, int8) RETURNS int8",
		library:   "pg_prewarm",
		symbol:    "pg_prewarm",
	}
)

const (
	undefinedFile = "58P01" // SQLSTATE
	dropTimeout   = 2 * time.Second
)

// create creates the function for the lifetime of the session.
func (f function) create(ctx context.Context, conn *pgconn.PgConn) error {
	sql := fmt.Sprintf("CREATE FUNCTION pg_temp.%s%s LANGUAGE c AS '$libdir/%s', '%s'", f.name, f.signature, f.library, f.symbol)
	return f.explainMissingLibrary(pgsql.Exec(ctx, conn, sql))
}

func (f function) explainMissingLibrary(err error) error {
	if sqlState(err) != undefinedFile {
		return err
	}
	return fmt.Errorf("the library %s is not installed; install PostgreSQL's contrib modules, or set prewarm to off: %w",
		f.library, err)
}

// find returns the qualified name of the function in the session's database, whichever session has created it, or "" if
// it does not exist. Only a superuser can create a C function, so the result is safe to call.
func (f function) find(ctx context.Context, conn *pgconn.PgConn) (string, error) {
	const sql = `SELECT format('%I.%I', n.nspname, p.proname)
		FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace JOIN pg_language l ON l.oid = p.prolang
		WHERE p.proname = $1 AND p.prosrc = $2 AND l.lanname = 'c' AND starts_with(n.nspname, 'pg_temp_') LIMIT 1`
	return pgsql.QueryText(ctx, conn, sql, f.name, f.symbol)
}

// require is like find, but a missing function is an error.
func (f function) require(ctx context.Context, conn *pgconn.PgConn) (string, error) {
	name, err := f.find(ctx, conn)
	if err == nil && name == "" {
		err = fmt.Errorf("the primary's temporary function %s does not exist here; "+
			"check that postgresql.database is the same on all members", f.name)
	}
	return name, err
}

// dropAll drops every copy of the function in the session's database.
func (f function) dropAll(ctx context.Context, conn *pgconn.PgConn) error {
	for {
		name, err := f.find(ctx, conn)
		if err != nil || name == "" {
			return err
		}
		if err := pgsql.Exec(ctx, conn, "DROP FUNCTION "+name); err != nil {
			return err
		}
	}
}

// closeSessions drops the temporary functions of the sessions and closes them, the first one last.
func closeSessions(sessions []*pgconn.PgConn) {
	ctx, cancel := context.WithTimeout(context.Background(), dropTimeout)
	defer cancel()
	for _, conn := range slices.Backward(sessions) {
		if conn.TxStatus() == 'I' {
			_ = pgsql.Exec(ctx, conn, "DISCARD TEMP") // The backend also does this when it exits, but in no particular order.
		}
		pgsql.Close(conn)
	}
}

// CleanUp drops the temporary functions that a crash has left behind. PostgreSQL drops them only when it reuses their
// schema, and until then pg_upgrade requires their libraries in the new cluster.
func (w *Warmer) CleanUp(ctx context.Context) error {
	if err := w.lockFunctions(ctx); err != nil {
		return err
	}
	defer w.unlockFunctions()
	conn, err := w.connect(ctx, w.database)
	if err != nil {
		return err
	}
	defer pgsql.Close(conn)
	return w.dropLeftovers(ctx, conn)
}

// dropLeftovers implements CleanUp on a session in the agent's database. The listing function there is created first
// and dropped last, so the other databases are visited only if it exists.
func (w *Warmer) dropLeftovers(ctx context.Context, conn *pgconn.PgConn) error {
	if name, err := listFunction.find(ctx, conn); err != nil || name == "" {
		return err
	}
	databases, err := listDatabases(ctx, conn)
	if err != nil {
		return err
	}
	for _, database := range databases {
		other, err := w.connect(ctx, database)
		if isRejected(err) {
			continue
		}
		if err != nil {
			return err
		}
		err = loadFunction.dropAll(ctx, other)
		pgsql.Close(other)
		if err != nil {
			return err
		}
	}
	return listFunction.dropAll(ctx, conn)
}

// isRejected reports whether a login failed because of pg_hba.conf, which may admit the agent to some databases only.
func isRejected(err error) bool { return sqlState(err) == "28000" }

func (w *Warmer) lockFunctions(ctx context.Context) error {
	select {
	case w.functionsSem <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (w *Warmer) unlockFunctions() { <-w.functionsSem }
