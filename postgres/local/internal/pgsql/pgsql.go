// Package pgsql runs statements and replication commands on an open connection, and quotes values for them.
package pgsql

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Close closes conn, which may be nil, with a short timeout.
func Close(conn *pgconn.PgConn) {
	if conn == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(),
		time.Second) // also after the caller's has ended
	defer cancel()
	_ = conn.Close(ctx) // a lost Terminate message is harmless
}

// QueryText runs a statement and returns the first column of its first row; empty without a row or for NULL.
func QueryText(ctx context.Context, conn *pgconn.PgConn, sql string, args ...string) (string, error) {
	values := make([][]byte, len(args))
	for i, arg := range args {
		values[i] = []byte(arg)
	}
	result := ReadWithReplayRetry(ctx, conn, func() *pgconn.ResultReader { return conn.ExecParams(ctx, sql, values, nil, nil, nil) })
	if result.Err != nil {
		return "", result.Err
	}
	if len(result.Rows) == 0 || len(result.Rows[0]) == 0 {
		return "", nil
	}
	return string(result.Rows[0][0]), nil
}

// Exec runs statements with the simple query protocol. The caller must quote all values.
func Exec(ctx context.Context, conn *pgconn.PgConn, sql string) error {
	return retryOnReplayConflict(ctx, conn, func() error { return conn.Exec(ctx, sql).Close() })
}

// QuoteIdent quotes a name for SQL.
func QuoteIdent(name string) string {
	return `"` + strings.ReplaceAll(name, `"`, `""`) + `"`
}

// QuoteLiteral quotes a string literal, independently of standard_conforming_strings.
func QuoteLiteral(text string) string {
	if strings.ContainsRune(text, '\\') {
		return ` E'` + strings.NewReplacer(`\`, `\\`, `'`, `''`).Replace(text) + `'`
	}
	return `'` + strings.ReplaceAll(text, `'`, `''`) + `'`
}

// IdentifySystem runs IDENTIFY_SYSTEM. A standby reports its flush or replay position.
func IdentifySystem(ctx context.Context, conn *pgconn.PgConn) (postgres.TimelineInfo, error) {
	row, err := QueryReplicationRow(ctx, conn, "IDENTIFY_SYSTEM", 3)
	if err != nil {
		return postgres.TimelineInfo{}, err
	}
	timeline, err := wal.ParseTimeline(string(row[1]))
	if err != nil {
		return postgres.TimelineInfo{}, fmt.Errorf("IDENTIFY_SYSTEM: %w", err)
	}
	lsn, err := wal.ParseLSN(string(row[2]))
	if err != nil {
		return postgres.TimelineInfo{}, fmt.Errorf("IDENTIFY_SYSTEM: %w", err)
	}
	return postgres.TimelineInfo{SystemID: string(row[0]), Position: wal.Position{Timeline: timeline, LSN: lsn}}, nil
}

// QueryReplicationRow runs a replication command that returns one row.
func QueryReplicationRow(ctx context.Context, conn *pgconn.PgConn, command string, columns int) ([][]byte, error) {
	results, err := conn.Exec(ctx, command).ReadAll()
	if err != nil {
		return nil, fmt.Errorf("run replication command %s: %w", command, err)
	}
	if len(results) != 1 || len(results[0].Rows) != 1 || len(results[0].Rows[0]) < columns {
		return nil, fmt.Errorf("%s: unexpected result: expected one row of %d columns", command, columns)
	}
	return results[0].Rows[0], nil
}

// StatementTimeoutFor returns a statement_timeout that matches ctx. The server keeps running a statement after its client
// disconnects.
func StatementTimeoutFor(ctx context.Context) map[string]string {
	limit := 5 * time.Second
	if at, ok := ctx.Deadline(); ok {
		limit = max(time.Until(at), time.Millisecond)
	}
	return map[string]string{"statement_timeout": strconv.FormatInt(limit.Milliseconds()+1, 10)}
}

// QueryJSON is like QueryText, but decodes the value into result. It leaves result unchanged if there is no row or the
// value is null.
func QueryJSON(ctx context.Context, conn *pgconn.PgConn, result any, sql string, args ...string) error {
	text, err := QueryText(ctx, conn, sql, args...)
	if err != nil || text == "" {
		return err
	}
	return json.Unmarshal([]byte(text), result)
}

// SQLState returns the SQLSTATE of an error that the server has sent, and "" for any other.
func SQLState(err error) string {
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok {
		return pgErr.Code
	}
	return ""
}

// IsMissingDatabase reports whether a login failed because its database does not exist.
func IsMissingDatabase(err error) bool { return SQLState(err) == "3D000" }

// Connector opens a session in a database.
type Connector func(ctx context.Context, database string) (*pgconn.PgConn, error)

// WithSession calls f with a new session in a database.
func (connect Connector) WithSession(ctx context.Context, database string, f func(*pgconn.PgConn) error) error {
	conn, err := connect(ctx, database)
	if err != nil {
		return err
	}
	defer Close(conn)
	return f(conn)
}

// Exec runs statements in a new session.
func (connect Connector) Exec(ctx context.Context, database, sql string) error {
	return connect.WithSession(ctx, database, func(conn *pgconn.PgConn) error { return Exec(ctx, conn, sql) })
}

// QueryJSON runs a query that returns one JSON value in a new session, and decodes that into result. NULL leaves result
// unchanged.
func (connect Connector) QueryJSON(ctx context.Context, database string, result any, sql string) error {
	return connect.WithSession(ctx, database, func(conn *pgconn.PgConn) error {
		return QueryJSON(ctx, conn, result, sql)
	})
}
