package pgsql

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/internal/sys/osproc"
)

// A statement on a standby keeps its snapshot while it waits for a lock, and WAL replay may have to wait for that snapshot. The
// agent must not delay replay, so its statements wait in short attempts, with no snapshot in between.

const (
	attemptLockTimeout = 200 * time.Millisecond
	attemptBackoff     = 200 * time.Millisecond
	// patienceKey is the entry of a connection's CustomData that limits the total time of the attempts. Zero means no limit.
	patienceKey = "patience"
)

// EnableYieldingToReplay shortens the lock waits of a new session on a standby, and makes this package repeat its
// statements. settings are those of the login. Their lock_timeout, or else their statement_timeout, then applies to all
// attempts of a statement together.
func EnableYieldingToReplay(ctx context.Context, conn *pgconn.PgConn, settings map[string]string) error {
	patience := parseTimeout(settings["lock_timeout"])
	if patience == 0 {
		patience = parseTimeout(settings["statement_timeout"])
	}
	isShortAlready := patience > 0 && patience <= attemptLockTimeout
	if isShortAlready || conn.ParameterStatus("in_hot_standby") != "on" {
		return nil
	}
	conn.CustomData()[patienceKey] = patience
	return Exec(ctx, conn, fmt.Sprint("SET lock_timeout = ", attemptLockTimeout.Milliseconds()))
}

// parseTimeout parses a timeout that the agent has chosen, such as "5s" or "5000". It returns zero for no timeout.
func parseTimeout(setting string) time.Duration {
	if ms, err := strconv.Atoi(setting); err == nil {
		return time.Duration(ms) * time.Millisecond
	}
	timeout, _ := time.ParseDuration(setting)
	return timeout
}

// retryOnReplayConflict calls statement, which uses conn. After EnableYieldingToReplay, it does so again whenever the
// statement was canceled in favor of WAL replay outside a transaction block.
func retryOnReplayConflict(ctx context.Context, conn *pgconn.PgConn, statement func() error) error {
	patience, yields := conn.CustomData()[patienceKey].(time.Duration)
	for start := time.Now(); ; {
		err := statement()
		if !yields || !isReplayConflict(err) {
			return err
		}
		isUsable := !conn.IsClosed() && conn.TxStatus() == 'I'
		hasTime := patience == 0 || time.Since(start)+attemptBackoff+attemptLockTimeout < patience
		if !isUsable || !hasTime || osproc.Sleep(ctx, attemptBackoff) != nil {
			return err
		}
	}
}

func isReplayConflict(err error) bool {
	const lockNotAvailable, serializationFailure, deadlockDetected = "55P03", "40001", "40P01"
	code := SQLState(err)
	return code == lockNotAvailable || code == serializationFailure || code == deadlockDetected
}

// ReadWithReplayRetry returns the result of the statement that send starts on conn. The error is in the result.
func ReadWithReplayRetry(ctx context.Context, conn *pgconn.PgConn, send func() *pgconn.ResultReader) (result *pgconn.Result) {
	_ = retryOnReplayConflict(ctx, conn, func() error {
		result = send().Read()
		return result.Err
	})
	return result
}

// Prepare creates a prepared statement.
func Prepare(ctx context.Context, conn *pgconn.PgConn, name, sql string) error {
	return retryOnReplayConflict(ctx, conn, func() error {
		_, err := conn.Prepare(ctx, name, sql, nil)
		if isReplayConflict(err) {
			// PostgreSQL may have created the statement and failed only to describe it. Deallocate it, or the next
			// attempt would fail because the name exists.
			return errors.Join(err, conn.Deallocate(ctx, name))
		}
		return err
	})
}

// ReplayBlockersSQL selects the sessions that the startup process is waiting for.
//
// The holders of a conflicting lock come from pg_locks, because pg_blocking_pids returns nothing for the startup
// process. Replay takes only ACCESS EXCLUSIVE locks on relations, so every holder conflicts. For the other recovery
// conflicts PostgreSQL does not name the cause, so the statement selects every session that could be it: those with a
// snapshot for a snapshot conflict, and those in a transaction for a buffer pin or tablespace conflict. Idle sessions
// are never affected.
// See test/upstream/blocking-pids-misses-startup.sh.
const ReplayBlockersSQL = `SELECT a.pid, a.usename, a.datname, a.application_name, host(a.client_addr) AS client, a.xact_start,
		startup.wait_event, startup.wait_event_type
	FROM pg_stat_activity startup, pg_stat_activity a
	WHERE startup.backend_type = 'startup' AND a.pid NOT IN (startup.pid, pg_backend_pid()) AND CASE
		WHEN startup.wait_event_type = 'Lock' THEN a.pid IN (SELECT held.pid FROM pg_locks wanted JOIN pg_locks held
			USING (locktype, database, relation) WHERE wanted.pid = startup.pid AND NOT wanted.granted AND held.granted)
		WHEN a.datid IS NULL OR a.application_name = 'pgregent' THEN false
		WHEN startup.wait_event = 'RecoveryConflictSnapshot' THEN a.backend_xmin IS NOT NULL
		WHEN startup.wait_event IN ('BufferPin', 'BufferCleanup', 'RecoveryConflictTablespace')
			THEN a.xact_start IS NOT NULL OR a.backend_xmin IS NOT NULL
	END`
