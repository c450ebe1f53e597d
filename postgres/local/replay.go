package local

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/postgres/local/internal/op"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

const (
	// unblockDelay is how long an operation may wait for replay before recovery conflicts are resolved. Most finish
	// sooner and then need no extra connection.
	unblockDelay        = 100 * time.Millisecond
	unblockPollInterval = 20 * time.Millisecond
)

// replayBlockersSQL selects the sessions that the startup process is waiting for.
//
// The holders of a conflicting lock come from pg_locks, because pg_blocking_pids returns nothing for the startup
// process. Replay takes only ACCESS EXCLUSIVE locks on relations, so every holder conflicts. For the other recovery
// conflicts PostgreSQL does not name the cause, so the statement selects every session that could be it: those with a
// snapshot for a snapshot conflict, and those in a transaction for a buffer pin or tablespace conflict. Idle sessions
// are never affected.
const replayBlockersSQL = `SELECT a.pid, a.usename, a.datname, a.application_name, host(a.client_addr) AS client, a.xact_start,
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

// terminateReplayBlockersSQL terminates the sessions that block replay, and returns them.
const terminateReplayBlockersSQL = `WITH blockers AS MATERIALIZED (` + replayBlockersSQL + `)
SELECT pid, usename, datname, application_name, client, wait_event FROM blockers WHERE pg_terminate_backend(pid)`

// describeReplayBlockersSQL returns postgres.Inspection.ReplayBlockers as JSON. Where PostgreSQL does not name the cause, it
// omits young transactions, of which a busy standby always has some.
const describeReplayBlockersSQL = `(SELECT json_agg(json_build_object('pid', pid, 'user', usename, 'database', datname,
		'application_name', application_name) ORDER BY xact_start)
	FROM (` + replayBlockersSQL + `) b WHERE wait_event_type = 'Lock' OR xact_start < now() - interval '5 s')`

// UnblockReplay implements postgres.SyncReplicator.
//
// With a long max_standby_streaming_delay the startup process waits for a conflicting query. While it waits, it
// notices neither a promotion request nor a configuration change, so lowering the delay would not help.
func (s *Server) UnblockReplay(ctx context.Context) {
	reported := map[int]bool{}
	warned := false
	for op.Sleep(ctx, unblockDelay) == nil {
		conn, err := s.client.ConnectLocal(ctx, map[string]string{"statement_timeout": "2000"})
		for err == nil {
			if err = s.terminateReplayBlockers(ctx, conn, reported); err == nil {
				err = op.Sleep(ctx, unblockPollInterval)
			}
		}
		pgsql.Close(conn)
		if ctx.Err() == nil && !warned {
			warned = true
			s.log.WarnContext(ctx, "failed to check for sessions that block WAL replay", "error", err)
		}
	}
}

// startUnblockingReplay runs UnblockReplay in the background until the returned function is called.
func (s *Server) startUnblockingReplay(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	go s.UnblockReplay(ctx)
	return cancel
}

// terminateReplayBlockers terminates the sessions that block replay now, and logs those that are not in reported.
func (s *Server) terminateReplayBlockers(ctx context.Context, conn *pgconn.PgConn, reported map[int]bool) error {
	// The operation often completes while this statement is still returning. Its result must be logged all the same.
	query, cancel := context.WithTimeout(context.WithoutCancel(ctx), observeTimeout)
	defer cancel()
	result := conn.ExecParams(query, terminateReplayBlockersSQL, nil, nil, nil, nil).Read()
	var survivors []int
	for _, row := range result.Rows {
		pid, _ := strconv.Atoi(string(row[0]))
		if reported[pid] {
			survivors = append(survivors, pid)
			continue
		}
		reported[pid] = true
		s.log.WarnContext(ctx, "terminated a session that blocks WAL replay", "pid", pid, "user", string(row[1]),
			"database", string(row[2]), "application_name", string(row[3]), "client", string(row[4]),
			"conflict", string(row[5]))
	}
	if len(survivors) == 0 {
		return result.Err
	}
	// A session that does not exit after pg_terminate_backend may be suspended by SIGSTOP, or waiting for a program
	// that it has started.
	postmaster, err := s.dir.PostmasterPID()
	if err != nil {
		return err
	}
	blockers := slices.DeleteFunc(pgproc.Children(postmaster), func(c pgproc.Child) bool {
		return !slices.Contains(survivors, c.InnerPID)
	})
	for _, c := range blockers {
		c.Terminate()
	}
	pgproc.ResumeStopped(blockers)
	return result.Err
}
