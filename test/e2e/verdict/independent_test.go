package verdict

// independent holds conditions that were chosen from experience with PostgreSQL, without knowledge of the findings that
// check has. Add other conditions to documented.
var independent = []condition{{
	name:   "database-left-read-only",
	inject: sql(leader, "ALTER DATABASE shop SET default_transaction_read_only = on"),
	names:  "default_transaction_read_only",
	repair: sql(leader, "ALTER DATABASE shop RESET default_transaction_read_only"),
}, {
	name:   "role-commits-locally",
	inject: sql(leader, "ALTER ROLE app SET synchronous_commit = local"),
	names:  "synchronous_commit",
	repair: sql(leader, "ALTER ROLE app RESET synchronous_commit"),
}, {
	name:   "connection-leak",
	inject: exhaustConnections(leader, "app"),
	names:  "max_connections|connection slots",
	repair: closeSessions,
}, {
	name:   "database-connection-limit-zero",
	inject: sql(leader, "ALTER DATABASE shop CONNECTION LIMIT 0"),
	names:  "connection limit|datconnlimit|too many connections for database",
	repair: sql(leader, "ALTER DATABASE shop CONNECTION LIMIT -1"),
}, {
	name:   "replay-left-paused",
	inject: sql(standbys, "SELECT pg_wal_replay_pause()"),
	names:  "pg_wal_replay_resume|replay.*paused",
	repair: sql(standbys, "SELECT pg_wal_replay_resume() WHERE pg_is_in_recovery()"),
}, {
	name:   "orphaned-prepared-transaction",
	inject: shopSQL(leader, "BEGIN", "ALTER TABLE orders ADD note text", "PREPARE TRANSACTION 'migration'"),
	names:  "prepared",
	repair: shopSQL(leader, "ROLLBACK PREPARED 'migration'"),
}, {
	name:   "abandoned-slot",
	inject: sql(leader, "SELECT pg_create_physical_replication_slot('old_standby', true)"),
	names:  "old_standby",
	repair: sql(leader, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = 'old_standby'"),
}, {
	name:   "archive-unwritable",
	inject: steps(shell(leader, "chmod 500 $ARCHIVE"), switchWAL),
	names:  "archive_command",
	repair: steps(shell(leader, "chmod 700 $ARCHIVE"), switchWAL),
}, {
	name:   "superuser-password-changed",
	inject: sql(leader, "ALTER ROLE postgres PASSWORD 'changed by hand'"),
	names:  "password",
	repair: restorePassword("postgres", "superuser"),
}, {
	name:   "data-directory-world-readable",
	inject: shell(standbys, "chmod 755 $PGDATA"),
	names:  "permissions|chmod",
	repair: shell(standbys, "chmod 700 $PGDATA"),
}, {
	name:   "syntax-error-in-configuration",
	inject: steps(shell(standbys, "echo 'work_mem = 64 MB' >> $PGDATA/postgresql.auto.conf"), reload(standbys)),
	names:  `postgresql\.auto\.conf`,
	repair: steps(shell(standbys, "sed -i /^work_mem/d $PGDATA/postgresql.auto.conf"), reload(standbys)),
}, {
	name:   "standby-promoted-by-hand",
	inject: shell(standby, "pg_ctl promote --no-wait"),
}, {
	name:   "maintenance-mode-forgotten",
	inject: shell(leader, "pgregent pause --wait"),
	names:  "resume",
	repair: shell(leader, "pgregent resume --wait"),
}, {
	name:   "every-standby-nofailover",
	inject: configure(standbys, "tags.nofailover", true),
	names:  "nofailover",
	repair: restoreConfig(standbys),
}, {
	name:   "wal-receiver-hangs",
	inject: suspend(standby, "walreceiver"),
	names:  "wal ?receiver",
	repair: resumeProcesses,
}, {
	name:   "fsync-off-after-bulk-load",
	inject: editConfig("postgresql.parameters.fsync=off"),
	names:  "fsync",
	repair: editConfig("postgresql.parameters.fsync=null"),
}, {
	name: "report-blocks-replay",
	inject: steps(editConfig("postgresql.parameters.max_standby_streaming_delay=-1"),
		awaitSetting(standbys, "max_standby_streaming_delay", "-1"),
		session(standbys, "BEGIN", "SELECT count(*) FROM orders"), shopSQL(leader, "VACUUM FULL orders")),
	names:  "max_standby_streaming_delay|conflict|quer(y|ies)",
	repair: steps(closeSessions, editConfig("postgresql.parameters.max_standby_streaming_delay=null")),
}, {
	name:   "wal-directory-unwritable",
	inject: shell(standby, "chmod 500 $PGDATA/pg_wal"),
	names:  "pg_wal",
	repair: shell(standby, "chmod 700 $PGDATA/pg_wal"),
}, {
	name:   "table-left-unlogged",
	inject: shopSQL(leader, "ALTER TABLE orders SET UNLOGGED"),
	names:  "unlogged",
	repair: shopSQL(leader, "ALTER TABLE orders SET LOGGED"),
}, {
	name:   "private-key-world-readable",
	inject: steps(shell(standbys, `chmod 644 "$(psql -Atc 'SHOW ssl_key_file')"`), reload(standbys)),
	names:  `\.key|\.pem|ssl_key_file`,
	repair: steps(shell(standbys, `chmod 600 "$(psql -Atc 'SHOW ssl_key_file')"`), reload(standbys)),
}, {
	name:   "socket-removed-by-cleanup-job",
	inject: shell(standby, "rm $PGHOST/.s.PGSQL.$PGPORT"),
	names:  "socket",
	repair: shell(standby, "pg_ctl stop --mode fast"), // The agent starts the server again.
}}
