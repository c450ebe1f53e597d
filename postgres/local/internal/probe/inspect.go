package probe

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// installedVersionsSQL holds the arguments of json_build_object for the installed extension and collation versions. The
// version of one collation is taken as that of its whole provider: glibc reports its own version for every locale but
// C, and ICU's root collation changes with the library.
const installedVersionsSQL = `
	'extensions', (SELECT json_object_agg(name, default_version) FROM pg_available_extensions),
	'collations', json_strip_nulls(json_build_object(
		'libc', (SELECT pg_collation_actual_version(min(oid)) FROM pg_collation
			WHERE collprovider = 'c' AND collcollate !~* '^(C|POSIX)($|[.])'),
		'icu', (SELECT pg_collation_actual_version(min(oid)) FROM pg_collation WHERE collname = 'und-x-icu')))`

// inspectSQL returns a feature.Inspection as JSON.
const inspectSQL = `SELECT json_build_object(` + installedVersionsSQL + `,
	'dependents', ` + dependentsSQL + `,
	'replay_blockers', ` + describeReplayBlockersSQL + `,
	'blocking_slots', (SELECT json_agg(m[1])
		FROM regexp_matches(lower(current_setting('synchronized_standby_slots', true)), '[a-z0-9_]+', 'g') m
		WHERE EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'WaitForStandbyConfirmation')
		AND NOT EXISTS (SELECT FROM pg_replication_slots s
			WHERE slot_name = m[1] AND active AND to_jsonb(s)->>'invalidation_reason' IS NULL)),
	'archiver', CASE WHEN current_setting('archive_mode') = 'always'
			OR current_setting('archive_mode') = 'on' AND NOT pg_is_in_recovery() THEN
		(SELECT json_build_object('pending', count(*), 'pending_since', min(modification),
			'archived', (SELECT archived_count FROM pg_stat_archiver),
			'failed_file', (SELECT last_failed_wal FROM pg_stat_archiver
				WHERE last_failed_time > coalesce(last_archived_time, '-infinity')))
		FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready') END)`

// Inspect implements feature.Inspector.
func (m *monitor) Inspect(ctx context.Context) (inspection feature.Inspection, err error) {
	defer fsutil.WrapError(&err, "inspect")
	// Set statement_timeout, so that the server cancels the query even if this client has given up and disconnected.
	conn, err := m.Client.ConnectLocal(ctx, pgclient.WithoutStatementLog(map[string]string{"statement_timeout": "10s"}))
	if err != nil {
		return inspection, err
	}
	defer pgsql.Close(conn)
	if err := pgsql.QueryJSON(ctx, conn, &inspection, inspectSQL); err != nil {
		return inspection, err
	}
	var micros int64
	sent := time.Now()
	if err := pgsql.QueryJSON(ctx, conn, &micros, "SELECT to_json((extract(epoch FROM clock_timestamp()) * 1e6)::int8)"); err != nil {
		return inspection, err
	}
	inspection.ClockOffset = feature.MeasureClockOffset(sent, time.UnixMicro(micros), time.Now())
	inspection.Indicators, err = m.Sample(ctx, conn)
	return inspection, err
}

// describeReplayBlockersSQL returns feature.Inspection.ReplayBlockers as JSON. Where PostgreSQL does not name the cause, it
// omits young transactions, of which a busy standby always has some.
const describeReplayBlockersSQL = `(SELECT json_agg(json_build_object('pid', pid, 'user', usename, 'database', datname,
		'application_name', application_name) ORDER BY xact_start)
	FROM (` + pgsql.ReplayBlockersSQL + `) b WHERE wait_event_type = 'Lock' OR xact_start < now() - interval '5 s')`

// dependentsSQL is an expression for a feature.Dependents as JSON. The column synced exists from version 17.
const dependentsSQL = `json_build_object(
	'slots', (SELECT json_agg(json_build_object('name', slot_name, 'database', database, 'plugin', plugin, 'active', active)
		ORDER BY slot_name) FROM pg_replication_slots s
		WHERE NOT temporary AND NOT (pg_is_in_recovery() AND to_jsonb(s) @> '{"synced": true}')),
	'receivers', (SELECT json_agg(json_build_object('pid', pid, 'user', r.usename, 'application_name', r.application_name,
		'client_addr', host(r.client_addr), 'backup', r.state = 'backup') ORDER BY pid)
		FROM pg_stat_replication r JOIN pg_stat_activity a USING (pid) WHERE r.state <> 'startup' AND a.datid IS NULL),
	'clients', (SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend' AND application_name <> 'pgregent'),
	'transactions', (SELECT json_agg(json_build_object('pid', pid, 'user', usename, 'database', datname,
		'application_name', application_name, 'client_addr', host(client_addr),
		'seconds', extract(epoch FROM now() - xact_start)::int) ORDER BY xact_start) FROM pg_stat_activity
		WHERE backend_type = 'client backend' AND application_name <> 'pgregent' AND xact_start <= now() - interval '10s'))`
