package probe

// dependentsSQL is an expression for a feature.Dependents as JSON. The column synced exists from version 17.
const dependentsSQL = `json_build_object(
	'slots', (SELECT json_agg(json_build_object('name', slot_name, 'database', database, 'plugin', plugin, 'active', active)
		ORDER BY slot_name) FROM pg_replication_slots s
		WHERE NOT temporary AND NOT (pg_is_in_recovery() AND to_jsonb(s) @> '{"synced": true}')),
	'receivers', (SELECT json_agg(json_build_object('pid', pid, 'user', r.usename, 'application_name', r.application_name,
		'client_addr', host(r.client_addr), 'backup', r.state = 'backup') ORDER BY pid)
		FROM pg_stat_replication r JOIN pg_stat_activity a USING (pid) WHERE r.state <> 'startup' AND a.datid IS NULL),
	'transactions', (SELECT json_agg(json_build_object('pid', pid, 'user', usename, 'database', datname,
		'application_name', application_name, 'client_addr', host(client_addr),
		'seconds', extract(epoch FROM now() - xact_start)::int) ORDER BY xact_start) FROM pg_stat_activity
		WHERE backend_type = 'client backend' AND application_name <> 'pgregent' AND xact_start <= now() - interval '10s'))`
