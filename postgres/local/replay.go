package local

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

const (
	// unblockDelay is how long an operation may wait for replay before recovery conflicts are resolved. Most finish
	// sooner and then need no extra connection.
	unblockDelay        = 100 * time.Millisecond
	unblockPollInterval = 20 * time.Millisecond
)

// terminateReplayBlockersSQL terminates the sessions that block replay, and returns them.
const terminateReplayBlockersSQL = `WITH blockers AS MATERIALIZED (` + pgsql.ReplayBlockersSQL + `)
SELECT pid, usename, datname, application_name, client, wait_event FROM blockers WHERE pg_terminate_backend(pid)`

// UnblockReplay implements postgres.SyncReplicator.
//
// With a long max_standby_streaming_delay the startup process waits for a conflicting query. While it waits, it
// notices neither a promotion request nor a configuration change, so lowering the delay would not help.
func (s *Server) UnblockReplay(ctx context.Context) {
	reported := map[int]bool{}
	warned := false
	for osproc.Sleep(ctx, unblockDelay) == nil {
		conn, err := s.client.ConnectLocal(ctx, map[string]string{"statement_timeout": "2000"})
		for err == nil {
			if err = s.terminateReplayBlockers(ctx, conn, reported); err == nil {
				err = osproc.Sleep(ctx, unblockPollInterval)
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
