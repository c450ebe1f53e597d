package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Observe implements postgres.Controller. It reads the files first, because a hung server uses up the context.
func (c *Controller) Observe(ctx context.Context) postgres.Status {
	if entries, err := os.ReadDir(c.DataDir); errors.Is(err, fs.ErrNotExist) || err == nil && len(entries) == 0 {
		return postgres.Status{Data: postgres.DataEmpty, Err: postgres.ErrNotRunning}
	}
	control, controlErr := c.readControl(ctx)
	status, err := c.queryStatus(ctx)
	if err != nil {
		status = postgres.Status{Err: err}
	}
	if controlErr != nil {
		status.Data, status.DataErr = postgres.DataUnknown, controlErr.Error()
	} else {
		status.Data, status.Control = postgres.DataReady, control
	}
	return status
}

// ObserveCached implements postgres.Controller.
func (c *Controller) ObserveCached(ctx context.Context) postgres.Status { return c.Observe(ctx) }

// statusQuery returns a JSON object whose keys are fields of postgres.Status. It evaluates pg_is_in_recovery only once,
// because a promotion may finish during the query.
const statusQuery = `SELECT json_build_object(
	'Version', current_setting('server_version_num')::int,
	'SystemID', (pg_control_system()).system_identifier::text,
	'PostmasterStart', pg_postmaster_start_time(),
	'Current', CASE WHEN NOT replica THEN pg_current_wal_flush_lsn() END,
	'Received', CASE WHEN replica THEN pg_last_wal_receive_lsn() END,
	'Replayed', CASE WHEN replica THEN pg_last_wal_replay_lsn() END,
	'ReplayPaused', CASE WHEN replica THEN pg_is_wal_replay_paused() END,
	'Reading', replica AND pg_last_wal_receive_lsn() IS NULL AND NOT EXISTS (
		SELECT FROM pg_stat_activity WHERE wait_event IN ('RecoveryWalStream', 'RecoveryRetrieveRetryInterval')),
	'Timeline', CASE WHEN replica THEN received_tli
		ELSE ('x' || left(pg_walfile_name(pg_current_wal_flush_lsn()), 8))::bit(32)::bigint END,
	'Streaming', status = 'streaming',
	'UpstreamHost', sender_host,
	'UpstreamPort', sender_port,
	'Walsenders', (SELECT json_agg(json_build_object(
		'PID', pid, 'User', usename, 'ApplicationName', application_name, 'ClientAddr', host(client_addr),
		'State', state, 'Flushed', flush_lsn, 'Replayed', replay_lsn))
		FROM pg_stat_replication WHERE state <> 'startup')
), replica, current_setting('primary_conninfo')
FROM (SELECT pg_is_in_recovery() AS replica OFFSET 0) AS r LEFT JOIN pg_stat_wal_receiver ON replica`

// queryStatus returns the fields of the status that need a running server.
func (c *Controller) queryStatus(ctx context.Context) (status postgres.Status, err error) {
	conn, err := c.connect(ctx)
	if err != nil {
		return status, err
	}
	defer conn.Close(ctx)
	var replica bool
	var conninfo string
	if err := conn.QueryRow(ctx, statusQuery).Scan(&status, &replica, &conninfo); err != nil {
		return status, err
	}
	status.Responding = true
	status.Role = postgres.RolePrimary
	if replica {
		status.Role = postgres.RoleReplica
	}
	if conninfo != "" {
		upstream, err := pgconn.ParseConfig(conninfo)
		if err != nil {
			return status, err
		}
		status.FollowsHost, status.FollowsPort = upstream.Host, int(upstream.Port)
	}
	if status.Timeline == 0 { // Without a WAL receiver, only the replication protocol reveals a replica's timeline.
		self, err := c.Identify(ctx, postgres.Source{Host: c.Host, Port: c.Port})
		if err != nil {
			return status, err
		}
		status.Timeline = self.Position.Timeline
	}
	status.History, err = c.readHistory(status.Timeline)
	return status, err
}

// Identify implements postgres.Controller. It leaves ConflictingTimeline unknown.
func (c *Controller) Identify(ctx context.Context, from postgres.Source) (info postgres.TimelineInfo, err error) {
	conn, err := pgconn.Connect(ctx, c.Replication.url(from.Host, from.Port, "replication=true"))
	if err != nil {
		return info, err
	}
	defer conn.Close(ctx)
	// The role is read first, so that a replica's position is never taken for that of a primary.
	info.Replica = conn.ParameterStatus("in_hot_standby") == "on"

	row, err := replicationCommand(ctx, conn, "IDENTIFY_SYSTEM", 3)
	if err != nil {
		return info, err
	}
	timeline, timelineErr := wal.ParseTimeline(string(row[1]))
	lsn, lsnErr := wal.ParseLSN(string(row[2]))
	if err := errors.Join(timelineErr, lsnErr); err != nil {
		return info, err
	}
	info.SystemID = string(row[0])
	info.Position = wal.Position{Timeline: timeline, LSN: lsn}
	info.History = wal.History{Tip: timeline}
	if timeline > 1 {
		if row, err = replicationCommand(ctx, conn, fmt.Sprintf("TIMELINE_HISTORY %d", timeline), 2); err == nil {
			info.History, err = wal.ParseHistory(timeline, row[1])
		}
	}
	return info, err
}

// replicationCommand runs a command that returns one row with at least that many columns.
func replicationCommand(ctx context.Context, conn *pgconn.PgConn, command string, columns int) ([][]byte, error) {
	results, err := conn.Exec(ctx, command).ReadAll()
	if err != nil {
		return nil, err
	}
	if len(results) != 1 || len(results[0].Rows) != 1 || len(results[0].Rows[0]) < columns {
		return nil, fmt.Errorf("unexpected response to %s", command)
	}
	return results[0].Rows[0], nil
}
