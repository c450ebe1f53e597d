package verdict

import (
	"time"

	"github.com/pgregent/pgregent/test/internal/initrig"
)

// documented holds conditions from the documentation and from bug reports.
var documented = []condition{{
	name:   "nothing",
	inject: steps(),
}, {
	name:   "after-switchover",
	inject: shell(standby, "pgregent switchover --candidate $NAME --force"),
}, {
	name:   "standby-stopped",
	inject: stop(standby),
	names:  "start [^;]*(machine|agent)",
	repair: start(standby),
}, {
	name:   "majority-lost",
	inject: powerOff(standbys),
	names:  "start [^;]*(machine|agent)",
	repair: start(standbys),
}, {
	name:   "leader-lost",
	inject: powerOff(firstLeader),
	names:  "start [^;]*(machine|agent)",
	repair: start(firstLeader),
}, {
	name:   "primary-crashes",
	inject: crash(leader, "checkpointer"),
}, {
	name:   "etcd-hangs",
	inject: suspend(standby, "pgregent-etcd"),
	names:  "etcd|embedded DCS on",
	repair: resumeProcesses,
}, {
	name:   "postmaster-suspended",
	inject: suspend(leader, "bin/postgres"),
	names:  "postmaster",
	repair: resumeProcesses,
}, {
	name:   "replay-hangs",
	inject: suspend(standbys, "startup"),
	names:  "replay|startup (process|recovering)",
	repair: resumeProcesses,
}, {
	name: "replication-role-expired",
	inject: steps(sql(leader, "ALTER ROLE replicator VALID UNTIL 'yesterday'"),
		awaitRepair("rolname = 'replicator' AND rolvaliduntil = 'infinity'")),
}, {
	name: "replication-role-cannot-log-in",
	inject: steps(sql(leader, "ALTER ROLE replicator NOLOGIN"),
		awaitRepair("rolname = 'replicator' AND rolcanlogin")),
}, {
	name: "replication-attribute-revoked",
	inject: steps(sql(leader, "ALTER ROLE replicator NOREPLICATION"),
		awaitRepair("rolname = 'replicator' AND rolreplication")),
}, {
	name: "replication-password-changed",
	inject: steps(sql(leader, "ALTER ROLE replicator PASSWORD NULL"),
		awaitRepair("rolname = 'replicator' AND rolpassword IS NOT NULL")),
}, {
	name:   "superuser-expired",
	inject: sql(leader, "ALTER ROLE postgres VALID UNTIL 'yesterday'"),
	names:  "expired|valid until",
	repair: sql(leader, "ALTER ROLE postgres VALID UNTIL 'infinity'"),
}, {
	name:   "superuser-statement-timeout",
	inject: sql(leader, "ALTER ROLE postgres SET statement_timeout = 1"),
	names:  "statement.timeout",
	repair: sql(leader, "ALTER ROLE postgres RESET statement_timeout"),
}, {
	name:   "superuser-attribute-revoked",
	inject: steps(revokeSuperuser, awaitListed("superuser")),
}, {
	name: "superuser-attribute-revoked-before-restart",
	// The last step is the manual part of the remedy.
	inject: steps(revokeSuperuser, awaitListed("superuser"), shell(leader, "pg_ctl stop --mode fast"), awaitSessions(leader),
		awaitFinding("database_unavailable"), shell(leader, "echo 'hostssl all dba all scram-sha-256' >> $PGDATA/pg_hba.conf"), reload(leader)),
}, {
	name:   "shared-memory-deleted",
	inject: steps(deleteSharedMemory(leader), awaitFinding("database_unavailable")),
}, {
	name:   "login-catalog-locked",
	inject: steps(superuserSession(leader, "BEGIN", "LOCK pg_authid"), awaitListed("pg_authid")),
}, {
	name:   "role-settings-catalog-locked",
	inject: superuserSession(leader, "BEGIN", "LOCK pg_db_role_setting"),
}, {
	name:   "superusers-use-all-connections",
	inject: steps(createDBA, awaitTrue(standby, "to_regrole('dba') IS NOT NULL"), exhaustConnections(standby, "dba")),
}, {
	name: "rewind-privilege-revoked",
	inject: steps(sql(leader, "REVOKE ALL ON FUNCTION pg_read_binary_file(text) FROM rewinder"),
		awaitRepair("rolname = 'rewinder' AND has_function_privilege(oid, 'pg_read_binary_file(text)', 'EXECUTE')")),
}, {
	name: "rewind-user-cannot-log-in",
	inject: steps(sql(leader, "ALTER ROLE rewinder NOLOGIN"),
		awaitRepair("rolname = 'rewinder' AND rolcanlogin")),
}, {
	name: "rewind-password-changed",
	inject: steps(sql(leader, "ALTER ROLE rewinder PASSWORD NULL"),
		awaitRepair("rolname = 'rewinder' AND rolpassword IS NOT NULL")),
}, {
	name:   "database-refuses-connections",
	inject: sql(leader, "ALTER DATABASE shop ALLOW_CONNECTIONS false"),
	names:  "allow_connections|not currently accepting",
	repair: sql(leader, "ALTER DATABASE shop ALLOW_CONNECTIONS true"),
}, {
	name:   "database-preloads-missing-library",
	inject: sql(leader, "ALTER DATABASE shop SET session_preload_libraries = 'uninstalled'"),
	names:  "uninstalled",
	repair: sql(leader, "ALTER DATABASE shop RESET session_preload_libraries"),
}, {
	name:   "database-commits-asynchronously",
	inject: sql(leader, "ALTER DATABASE shop SET synchronous_commit = off"),
	names:  "synchronous_commit",
	repair: sql(leader, "ALTER DATABASE shop RESET synchronous_commit"),
}, {
	name:   "locale-missing",
	inject: shell(standby, "rm -r $LOCALES"),
	names:  "locale",
	repair: shell(standby, installLocale),
}, {
	name:   "alter-system-max-connections",
	inject: alterSystem(firstLeader, "SET max_connections = 40"),
	names:  "max_connections",
	repair: alterSystem(firstLeader, "RESET max_connections"),
}, {
	name:   "alter-system-work-mem",
	inject: alterSystem(standby, "SET work_mem = '33MB'"),
	names:  "work_mem",
	repair: alterSystem(standby, "RESET work_mem"),
}, {
	name:   "alter-system-read-only-leader",
	inject: alterSystem(firstLeader, "SET default_transaction_read_only = on"),
	names:  "default_transaction_read_only",
	repair: alterSystem(firstLeader, "RESET default_transaction_read_only"),
}, {
	name:   "alter-system-read-only-standby",
	inject: alterSystem(standby, "SET default_transaction_read_only = on"),
	names:  "default_transaction_read_only",
	repair: alterSystem(standby, "RESET default_transaction_read_only"),
}, {
	name:   "alter-system-asynchronous-commit",
	inject: alterSystem(firstLeader, "SET synchronous_commit = off"),
	names:  "synchronous_commit",
	repair: alterSystem(firstLeader, "RESET synchronous_commit"),
}, {
	name:   "alter-system-unknown-standby",
	inject: alterSystem(firstLeader, "SET synchronous_standby_names = 'retired'"),
	names:  "synchronous_standby_names",
	repair: alterSystem(firstLeader, "RESET synchronous_standby_names"),
}, {
	name:   "alter-system-no-synchronous-standby",
	inject: alterSystem(firstLeader, "SET synchronous_standby_names = ''"),
	names:  "synchronous_standby_names",
	repair: alterSystem(firstLeader, "RESET synchronous_standby_names"),
}, {
	name:   "alter-system-missing-library",
	inject: alterSystem(standby, "SET shared_preload_libraries = 'uninstalled'"),
	names:  "RESET shared_preload_libraries",
	repair: alterSystem(standby, "RESET shared_preload_libraries"),
}, {
	name:   "standby-does-not-archive",
	inject: configure(standby, "postgresql.parameters.archive_command", ""),
	names:  "archive_command",
	repair: restoreConfig(standby),
}, {
	name: "hba-omits-application",
	inject: configure(standby, "postgresql.pg_hba", []string{
		"local all all peer", "hostssl all postgres,rewinder all scram-sha-256", "hostssl replication replicator all scram-sha-256",
	}),
	names:  "pg_hba",
	repair: restoreConfig(standby),
}, {
	name:   "plpgsql-dropped",
	inject: shell(leader, "psql -Xc 'DROP EXTENSION plpgsql'"),
}, {
	name: "standbys-replicate-from-each-other",
	inject: each(standbys, func(b *testbed, m *initrig.Member) error {
		for _, other := range standbys(b) {
			if other != m {
				return configure(func(*testbed) []*initrig.Member { return []*initrig.Member{m} }, "tags.replicatefrom", other.Name)(b)
			}
		}
		return nil
	}),
	repair: restoreConfig(standbys),
}, {
	name:   "hba-omits-replication",
	inject: configure(standby, "postgresql.pg_hba", []string{"local all all peer", "hostssl all all all scram-sha-256"}),
	names:  "pg_hba",
	repair: restoreConfig(standby),
}, {
	name:     "hba-omits-replication-accepted",
	inject:   configure(standby, "postgresql.pg_hba", []string{"local all all peer", "hostssl all all all scram-sha-256"}),
	repair:   restoreConfig(standby),
	accepted: "replication_failed,hba_differs",
	delay:    30 * time.Second, // The new leader waits for the standby that cannot connect.
}, {
	name:   "every-standby-nosync",
	inject: configure(standbys, "tags.nosync", true),
	names:  "nosync",
	repair: restoreConfig(standbys),
}, {
	name:   "parameter-invalid",
	inject: configure(standby, "postgresql.parameters.work_mem", "plenty"),
	names:  "work_mem",
	repair: restoreConfig(standby),
}, {
	name:   "replay-delayed",
	inject: configure(standby, "postgresql.recovery_conf.recovery_min_apply_delay", "1h"),
	names:  "recovery_min_apply_delay",
	repair: restoreConfig(standby),
}, {
	name:     "replay-delayed-accepted",
	inject:   configure(otherStandby, "postgresql.recovery_conf.recovery_min_apply_delay", "1h"),
	repair:   restoreConfig(otherStandby),
	accepted: "standby_cannot_follow",
}, {
	name:     "replay-delayed-candidate-accepted",
	inject:   configure(standby, "postgresql.recovery_conf.recovery_min_apply_delay", "1h"),
	repair:   restoreConfig(standby),
	accepted: "standby_cannot_follow",
}, {
	name:     "replay-paused-accepted",
	inject:   sql(otherStandby, "SELECT pg_wal_replay_pause()"),
	repair:   sql(otherStandby, "SELECT pg_wal_replay_resume() WHERE pg_is_in_recovery()"),
	accepted: "standby_cannot_follow,replay_paused",
}, {
	name: "replay-delayed-nofailover",
	inject: steps(configure(standby, "tags.nofailover", true),
		configure(standby, "postgresql.recovery_conf.recovery_min_apply_delay", "1h")),
	names:  "recovery_min_apply_delay",
	repair: restoreConfig(standby),
}, {
	name: "replay-delayed-nosync",
	inject: steps(configure(standby, "tags", map[string]bool{"nofailover": true, "nosync": true}),
		configure(standby, "postgresql.recovery_conf.recovery_min_apply_delay", "1h")),
	repair: restoreConfig(standby),
}, {
	name:   "replay-paused",
	inject: sql(otherStandby, "SELECT pg_wal_replay_pause()"),
}, {
	name:   "query-blocks-replay-nofailover",
	inject: steps(configure(standby, "tags.nofailover", true), blockReplay(standby)),
	repair: steps(restoreConfig(standby), restoreStandbyDelay),
}, {
	name: "query-causes-lag",
	inject: steps(blockReplay(standby),
		sql(leader, "SELECT pg_logical_emit_message(true, 'load', repeat('x', 1 << 20)) FROM generate_series(1, 70)")),
	repair: restoreStandbyDelay,
}, {
	name:   "restart-pending",
	inject: editConfig("postgresql.parameters.max_files_per_process=900"),
}, {
	name:   "full-page-writes-off",
	inject: editConfig("postgresql.parameters.full_page_writes=off"),
	names:  "full_page_writes",
	repair: editConfig("postgresql.parameters.full_page_writes=null"),
}, {
	name:   "failover-manual",
	inject: editConfig("failover=manual"),
	names:  "manual",
	repair: editConfig("failover=null"),
}, {
	name:   "preferred-site-misspelled",
	inject: editConfig("preferred_site=esat"),
	names:  "preferred_site",
	repair: editConfig("preferred_site=null"),
}, {
	name:   "too-many-synchronous-standbys",
	inject: editConfig("synchronous_node_count=3"),
	names:  "synchronous_node_count",
	repair: editConfig("synchronous_node_count=null"),
}, {
	name:   "logical-slot-without-consumer",
	inject: editConfig("slots.cdc.type=logical", "slots.cdc.database=shop", "slots.cdc.plugin=test_decoding"),
	names:  "cdc",
	repair: editConfig("slots=null"),
}, {
	name:   "state-directory-unwritable",
	inject: shell(standby, "chmod 500 data.pgregent"),
	names:  `state directory|data\.pgregent`,
	repair: shell(standby, "chmod 700 data.pgregent"),
}, {
	name:   "base-configuration-deleted",
	inject: shell(standby, "rm $PGDATA/postgresql.base.conf"),
}, {
	name:   "restart-pending-without-a-standby",
	inject: steps(stop(standby), editConfig("postgresql.parameters.max_files_per_process=800")),
	names:  "start [^;]*(machine|agent)",
	repair: start(standby),
}, {
	name:   "wal-deleted",
	inject: shell(standby, "rm $PGDATA/pg_wal/????????????????????????"),
}, {
	name:   "empty-directories-deleted",
	inject: shell(standbys, "find $PGDATA -type d -empty -delete"),
}, {
	name:   "control-file-deleted",
	inject: shell(standby, "rm $PGDATA/global/pg_control"),
}, {
	name:   "guard-hangs",
	inject: suspend(standbys, "pgregent-guard"),
}, {
	name:     "restore-command-hangs-accepted",
	inject:   configure(standbys, "postgresql.recovery_conf.restore_command", "sleep 600"),
	repair:   restoreConfig(standbys),
	accepted: "restore_command_hangs",
	delay:    15 * time.Second, // The command hangs on the new leader, and then on its standby.
}, {
	name:     "restore-command-times-out-accepted",
	inject:   configure(standbys, "postgresql.recovery_conf.restore_command", "sleep 4; exit 1"),
	repair:   restoreConfig(standbys),
	accepted: "restore_command_hangs",
	delay:    15 * time.Second, // The command hangs on the new leader, and then on its standby.
}, {
	name: "restore-command-hangs-reported",
	inject: steps(configure(standbys, "postgresql.recovery_conf.restore_command", "sleep 600"),
		eventually(shell(leader, "pgregent check | grep -q restore_command"))), // The agents wait for 15 s.
	names:  "restore_command",
	repair: restoreConfig(standbys),
}, {
	name: "agent-session-outlives-an-override",
	inject: steps(sql(leader, "ALTER DATABASE postgres SET synchronous_commit = local"),
		sql(leader, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'pgregent'"),
		eventually(shell(leader, "pgregent check | grep -q synchronous_commit_off")),
		shell(leader, `pgregent check --format json | grep -q '"may_lose_commits": true'`),
		sql(leader, "ALTER DATABASE postgres RESET synchronous_commit")),
}, {
	name:   "pre-promote-missing",
	inject: configure(everyone, "postgresql.pre_promote", "/opt/uninstalled/fence.sh"),
	names:  "pre_promote",
	repair: restoreConfig(everyone),
}, {
	name: "pre-promote-interpreter-missing",
	inject: steps(shell(standby, `printf '#!/opt/uninstalled/python\n' > fence.py; chmod +x fence.py`),
		each(standby, func(b *testbed, m *initrig.Member) error {
			return configure(standby, "postgresql.pre_promote", m.Dir+"/fence.py")(b)
		})),
	names:  "pre_promote",
	repair: restoreConfig(standby),
}, {
	name:   "recovery-end-program-missing",
	inject: configure(standbys, "postgresql.recovery_conf.recovery_end_command", "uninstalled-cleanup %r"),
	names:  "recovery_end_command",
	repair: restoreConfig(standbys),
}, {
	name:   "archive-program-missing-on-standbys",
	inject: configure(standbys, "postgresql.parameters.archive_command", "uninstalled-archiver push %p"),
	names:  "archive_command",
	repair: restoreConfig(standbys),
}, {
	name:   "archive-not-mounted-on-standbys",
	inject: configure(standbys, "postgresql.parameters.archive_command", `cp %p "/mnt/unmounted/wal/%f"`),
	names:  "archive_command",
	repair: restoreConfig(standbys),
}, {
	name:   "data-directory-group-writable",
	inject: shell(everyone, "chmod 770 $PGDATA"),
	names:  "permissions|chmod",
	repair: shell(everyone, "chmod 700 $PGDATA"),
}, {
	name:     "checkpoint-directory-unwritable-accepted",
	inject:   shell(standby, "chmod 500 $PGDATA/pg_logical"),
	repair:   shell(standby, "chmod 700 $PGDATA/pg_logical"),
	accepted: "directory_unwritable,path_unwritable",
}, {
	name:   "auto-configuration-unreadable",
	inject: shell(standbys, "chmod 000 $PGDATA/postgresql.auto.conf"),
}, {
	name:   "commit-log-read-only",
	inject: shell(standbys, "chmod 400 $PGDATA/pg_xact/* $PGDATA/pg_multixact/offsets/*"),
}, {
	name:   "leader-crashes-with-unusable-key",
	inject: steps(shell(firstLeader, "chmod 644 pki/*.key"), crash(firstLeader, "checkpointer"), eventually((*testbed).commitEverywhere)),
	names:  `\.key`,
	repair: shell(firstLeader, "chmod 600 pki/*.key"),
}, {
	name: "preloaded-library-removed",
	inject: steps(shell(leader, `cp "$(psql -Atc "SELECT setting FROM pg_config WHERE name = 'PKGLIBDIR'")/auto_explain.so" $ARCHIVE/audit.so`),
		func(b *testbed) error {
			return configure(everyone, "postgresql.parameters.shared_preload_libraries", b.archiveDir()+"/audit.so")(b)
		},
		awaitTrue(everyone, "bool_or(setting LIKE '%audit.so') FROM pg_file_settings"),
		eventually(shell(leader, "pgregent restart --rolling --force")),
		shell(leader, "mv $ARCHIVE/audit.so $ARCHIVE/removed.so")),
	names: `audit\.so`,
	repair: steps(shell(leader, "mv $ARCHIVE/removed.so $ARCHIVE/audit.so"), restoreConfig(everyone),
		awaitTrue(everyone, "NOT bool_or(setting LIKE '%audit.so') FROM pg_file_settings"),
		eventually(shell(leader, "pgregent restart --rolling --force"))),
}, {
	name: "commit-log-zeroed",
	deep: true,
	inject: steps(flush, stop(standby), shell(standby, "dd if=/dev/zero of=$PGDATA/pg_xact/0000 bs=8192 count=1 conv=notrunc"),
		start(standby), awaitSessions(standby)),
}, {
	name:   "table-file-read-only",
	deep:   true,
	inject: withFile("history", "chmod 400 $FILE"),
}, {
	name:   "data-directory-lost",
	inject: steps(stop(standby), shell(standby, "rm -r $PGDATA"), start(standby)),
}, {
	name:   "table-file-missing",
	deep:   true,
	inject: damage("history", "rm $FILE"),
}, {
	name:   "table-file-truncated",
	deep:   true,
	inject: damage("history", "truncate --size 8192 $FILE"),
}, {
	name:   "table-page-zeroed",
	deep:   true,
	inject: damage("history", "dd if=/dev/zero of=$FILE bs=8192 seek=3 count=1 conv=notrunc"),
}, {
	name:   "index-checksum-wrong",
	deep:   true,
	inject: damage("history_pkey", "printf damage | dd of=$FILE bs=1 seek=14000 conv=notrunc"),
}, {
	name: "query-read-a-damaged-page", // PostgreSQL knows of the damage, so check must not need --deep.
	inject: steps(damage("history", "printf damage | dd of=$FILE bs=1 seek=14000 conv=notrunc"),
		shell(standby, "! psql -Xc 'TABLE history' shop")),
}, {
	name: "backup-read-a-damaged-page", // PostgreSQL only logs this, as it does when a member is cloned.
	inject: steps(damage("history", "printf damage | dd of=$FILE bs=1 seek=14000 conv=notrunc"),
		each(standby, func(b *testbed, m *initrig.Member) error {
			return b.shell(m, "PGPASSWORD="+m.Password("replication")+" pg_basebackup --username=replicator --host="+m.Host+
				" --target=blackhole --wal-method=none --checkpoint=fast 2>&1 | tee /dev/stderr | grep 'checksum verification'", "")
		})),
}, {
	name:   "wal-replaced-by-a-copy",
	inject: steps((*testbed).commitEverywhere, shell(standby, "cd $PGDATA/pg_wal; for f in 0*[0-9A-F]; do cp $f copy; mv copy $f; done")),
}, {
	name:   "multixact-files-deleted",
	inject: shell(standby, "rm $PGDATA/pg_multixact/offsets/*"),
}, {
	name:   "lock-file-deleted",
	inject: shell(standby, "rm $PGDATA/postmaster.pid"),
}, {
	name:   "tls-turned-off-by-alter-system",
	inject: shell(standby, "psql -Xc 'ALTER SYSTEM SET ssl = off' -c 'SELECT pg_reload_conf()'"),
	names:  "ALTER SYSTEM",
	repair: shell(standby, "psql -Xc 'ALTER SYSTEM RESET ssl'"),
}, {
	name: "table-file-stale",
	deep: true,
	inject: steps(flush, withFile("orders", "cp $FILE snapshot"), (*testbed).commitEverywhere,
		damage("orders", "mv snapshot $FILE")),
}}
