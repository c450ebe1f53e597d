package problemcode

// Problems of leadership and failover.
var (
	// The cluster has had no leader for twice `ttl`. Each member reports why it does not take over. `check` reports
	// this at once, and lists what would restore a leader.
	// Remedy: See [Why there is no leader](docs/errors.md#why-there-is-no-leader) and [Repair](docs/tasks/repair.md).
	NoLeader = define("no_leader", critical)

	// The member gave a grant that no recent leader requested, and does not vote until it expires.
	// Remedy: Wait if the member has just restarted or `ttl` was lowered. Otherwise, restrict access to the REST API.
	UnexpectedFailsafeGrant = define("unexpected_failsafe_grant", warning)

	// The leader's standbys run, but it has no read lease, which is their brief promise not to replace it. To prevent stale reads,
	// it excludes an early failover, so a failover waits for the leader's lease to expire.
	// Remedy: Follow the remedy in the message.
	NoReadLease = define("no_read_lease", warning)

	// The leader reaches neither its synchronous standbys nor the DCS, or the standbys are replacing it. Its clients wait.
	// Remedy: Restore the network. The leader is fenced after two `ttl` at the latest.
	SessionsSuspended = define("sessions_suspended", critical)

	// `commit_hold` is on, but this member's server runs without it. If a client cancels a commit's wait for a standby, PostgreSQL
	// reports success, and a failover can lose the commit.
	// Remedy: Follow the remedy in the message, which is usually a restart.
	CommitHoldInactive = define("commit_hold_inactive", warning)

	// `log_min_messages` or `log_destination` keeps warnings from the server's standard error, where `commit_hold` acts on them.
	// Remedy: Set `log_min_messages` to `warning`, and add `stderr` to `log_destination`.
	CommitHoldDefeated = define("commit_hold_defeated", warning)

	// WAL replay or a recovery command hangs during a promotion.
	// Remedy: Check the PostgreSQL log, `restore_command` and `recovery_end_command`.
	PromotionStalled = define("promotion_stalled", warning)

	// The standby had received much more WAL than it had replayed.
	// Remedy: Wait, then find out why replay was behind.
	PromotionSlow = define("promotion_slow", warning)

	// The member has lost WAL that it had flushed, for example after a rollback to a disk snapshot.
	// Remedy: Start the members that have newer data. See [restore](docs/tasks/restore.md#restore-a-disk-snapshot).
	RolledBack = define("wal_rolled_back", critical)

	// This standby has WAL that the primary has lost, and does not stream from it.
	// Remedy: Stop the primary, or discard the standby's data with `pgregent reinit`.
	AheadOfPrimary = define("ahead_of_primary", critical)

	// The old site came back after `promote-cluster`, and both sites accept writes.
	// Remedy: Block client access to the old site, and run `pgregent demote-cluster` there.
	RemotePrimaryWritable = define("remote_primary_writable", critical)

	// The member last ran under another `scope`, and the new one has no cluster. A failover is refused.
	// Remedy: Correct `scope`, or [complete the change](docs/tasks/repair.md#change-the-scope-of-a-member).
	ScopeChanged = define("scope_changed", critical)

	// The leader's agent stopped during a [pause](docs/tasks/repair.md#pause-the-cluster-for-maintenance), and this standby still streams
	// from its PostgreSQL. A failover is refused.
	// Remedy: Start that agent, or stop its PostgreSQL.
	UnmanagedPrimary = define("unmanaged_primary", critical)

	// The program of `pre_promote` or `recovery_end_command` cannot be executed, the agent's password is rejected, or
	// the guard does not respond. A promotion would fail.
	// Remedy: Follow the remedy in the message.
	PromotionBlocked = defineDegrading("promotion_blocked", warning)

	// This standby [lacks something that the leader uses](docs/tasks/check.md#differences-between-members).
	// Remedy: Install or configure what the message names. The problem clears by itself.
	WorseThanLeader = defineDegrading("worse_than_leader", warning)

	// An index or a partition bound depends on glibc or ICU, and the member has another version of it than the primary that
	// wrote them. The member gets no reads, and is promoted only with `--allow-collation-change`.
	// Remedy: Go back to the previous library, or [finish the upgrade](docs/tasks/rolling-restart.md#upgrade-the-operating-system).
	CollationDiffers = define("collation_version_differs", warning)
)

// Problems of PostgreSQL and its data directory.
var (
	// PostgreSQL exited or does not start. The cause is its last fatal log entry.
	// Remedy: Correct the error. The start is retried.
	PostgresNotRunning = define("postgres_not_running", warning)

	// The server hangs, or does not listen where the agent expects it.
	// Remedy: Check its log, `postgresql.listen` and the machine, or restart the member.
	PostgresUnresponsive = define("postgres_unresponsive", warning)

	// The server cannot start a session or load PL/pgSQL for any client, although existing sessions may work. A standby
	// leaves the read port, and a leader hands over or restarts after 40 s, or 10 s if it hangs. CRITICAL on the leader.
	// Remedy: Follow the remedy, which depends on the error.
	NewSessionsFail = defineDegrading("new_sessions_fail", warning)

	// The agent's new sessions time out, find no free connection, or wait for a lock on a system catalog. The agent
	// only reports this. CRITICAL on the leader.
	// Remedy: Reduce the load or the number of connections, or end the transaction that holds the lock.
	NewSessionsBlocked = define("new_sessions_blocked", warning)

	// The server does not admit new sessions of the agent, for example because of `pg_hba.conf`. Applications may be
	// unaffected. A promotion would fail.
	// Remedy: Correct the cause. `pgregent reload` restores the files that the agent manages.
	NewSessionsRejected = defineDegrading("new_sessions_rejected", warning)

	// `pg_hba.conf`, TLS, a connection limit, a lock on a system catalog or the loss of `SUPERUSER` keeps the agent
	// from using the server. A primary keeps serving clients, without maintenance of its synchronous standbys and
	// slots, and hands over after `primary_start_timeout` if another member admits its
	// agent. A replica cannot be promoted.
	// Remedy: Correct the cause. `pgregent reload` restores the files that the agent manages.
	LoginFailed = define("login_failed", warning)

	// A role setting, a database setting or a login trigger rejects the agent's sessions, or its database is missing or
	// allows no connections.
	// Remedy: Correct the setting, or run the printed statement.
	SessionRejected = define("session_rejected", warning)

	// PostgreSQL rejects a configured password. The previous one is used while it works.
	// Remedy: Run `ALTER ROLE`, or correct the file and reload. In a cluster made by `init`,
	// [the leader repairs the role](docs/tasks/accounts.md).
	PasswordRejected = define("password_rejected", warning)

	// The certificate and key do not match, a file is missing, or others can read the key.
	// Remedy: Correct the files. PostgreSQL is reloaded automatically.
	TLSFilesInvalid = define("tls_files_invalid", warning)

	// Clients that verify the certificate cannot connect.
	// Remedy: [Replace it](docs/tasks/tls.md#renew-certificates).
	CertificateExpired = define("certificate_expired", critical)

	// A rewind found that the leader lacks files of existing tables or indexes.
	// Remedy: [Repair the leader](docs/tasks/repair.md#the-leader-lacks-relation-files).
	RelationFilesMissing = define("relation_files_missing", critical)

	// A verification found relation files that are missing, corrupt or out of date.
	// Remedy: [Reinitialize the member](docs/tasks/verify-data.md#repair-damage); if it is the primary, switch over
	// first.
	DataDamaged = defineDegrading("data_damaged", critical)

	// At least two scheduled verifications in a row were incomplete, so damage may go unnoticed.
	// Remedy: Correct the cause, and run `pgregent check --deep`.
	VerificationIncomplete = define("verification_incomplete", warning)

	// A tablespace or the target of a link such as `pg_wal` is missing or empty.
	// Remedy: [Mount the file system](docs/tasks/repair.md#a-tablespace-or-the-wal-directory-is-not-mounted).
	DataDirIncomplete = define("data_dir_incomplete", warning)

	// The agent cannot read or use the data directory.
	// Remedy: Check its mount, owner and permissions. Move away files that are not PostgreSQL's.
	DataDirUnusable = define("data_dir_unusable", warning)

	// The data belongs to another cluster and is left untouched.
	// Remedy: Move the directory away, or correct `scope`. If it is the primary after `pg_upgrade`,
	// [delete the `initialize` key](docs/tasks/upgrade.md#with-other-tools).
	SystemIDMismatch = define("system_id_mismatch", warning)

	// The member's PostgreSQL binaries have another major version than the leader's.
	// Remedy: Correct `postgresql.bin_dir`.
	MajorVersionMismatch = define("major_version_mismatch", warning)

	// A restored backup waits for an operator's decision.
	// Remedy: See [restore](docs/tasks/restore.md).
	BackupRestored = define("backup_restored", warning)

	// Recovery of a restored backup does not start.
	// Remedy: Check the PostgreSQL log, `restore_command` and the recovery target.
	RecoveryFailed = define("recovery_failed", warning)

	// There is room for fewer than two WAL segments, no inode is left, or the state directory is full.
	// Remedy: Free space. Never delete files in `pg_wal`.
	DiskFull = define("disk_full", critical)

	// The state directory, the data directory, `pg_wal` or the embedded etcd's directory has completed no write for 10 s.
	// Remedy: Check the kernel log and the storage. The member recovers with the disk.
	DiskFailed = define("disk_failed", critical)

	// Permissions or a read-only file system keep PostgreSQL from creating files in the data directory, `pg_wal` or a
	// tablespace.
	// Remedy: Correct the directory's mode or owner, or repair the file system.
	DirectoryUnwritable = defineDegrading("directory_unwritable", critical)

	// A write to one of these directories takes more than 2 s.
	// Remedy: Reduce the load on the disk, or move the directory.
	DiskSlow = define("disk_slow", warning)

	// `initdb` or the custom bootstrap method failed.
	// Remedy: Correct the error. It is retried.
	InitdbFailed = define("initdb_failed", warning)

	// Creating the users or `post_bootstrap` failed, and the bootstrap was rolled back.
	// Remedy: Correct the error and restart the agent.
	BootstrapFailed = define("bootstrap_failed", warning)

	// Creating the replica failed. The cause includes the tool's error.
	// Remedy: Correct the error. It is retried.
	CloneFailed = define("clone_failed", warning)

	// A replica creation method failed, and a later one was used.
	// Remedy: Repair the method, or remove it from `create_replica_methods`.
	CloneFallback = define("clone_fallback", warning)

	// In a [major upgrade](docs/tasks/upgrade.md#if-something-fails), this member failed to relink its data directory,
	// to switch to the new version or to roll back.
	// Remedy: Correct the error. pgregent keeps retrying, and clones a standby that cannot be relinked.
	UpgradeStepFailed = define("upgrade_step_failed", warning)

	// After a [restore in place](docs/tasks/restore.md#restore-in-place) was committed, this member failed to replace
	// its data directory with the restored copy.
	// Remedy: Correct the error. pgregent retries, and rewinds or clones the member once a restored primary runs.
	RestoreStepFailed = define("restore_step_failed", warning)

	// `pg_rewind`, or the base backup that took its place, failed.
	// Remedy: Correct the error. Only if you cannot, run `pgregent reinit`.
	RewindFailed = define("rewind_failed", warning)

	// Archiving fails.
	// Remedy: With backups enabled, follow `pgregent check`. Otherwise run `archive_command` manually to see why.
	ArchiveFailing = define("archive_failing", warning)

	// The oldest WAL file that waits to be archived on the leader has not changed for a minute. `check` reports a file
	// that has been waiting for 5 minutes.
	// Remedy: With backups enabled, follow `pgregent check`. Otherwise check `archive_command` and its destination. The
	// PostgreSQL log has the error, if any.
	ArchiveStalled = define("archive_stalled", warning)

	// The archive lacks WAL from before the last leader change, and the leader cannot supply it.
	// Remedy: Archive the named files from the former leader's `pg_wal` if they are still there. Otherwise take a new
	// base backup now. The problem clears within five minutes if pgregent
	// [recognizes the backup](docs/tasks/watch.md#gaps-in-the-wal-archive).
	ArchiveGap = define("archive_gap", warning)

	// `restore_command` did not return within 3 s when asked for a history file. A failover would take several seconds
	// longer.
	// Remedy: Repair the archive, or remove the command.
	RestoreCommandHangs = define("restore_command_hangs", warning)

	// The archive has a later timeline than the cluster, usually from a test restore. The members ignore it, but a
	// restore to the latest timeline would follow it.
	// Remedy: Turn archiving off on the server that wrote it. A switchover moves the cluster to a later timeline.
	StrayTimeline = define("stray_timeline", warning)

	// The archive has another server's timeline under the cluster's current number. Its files are neither restored nor
	// replaced, so archiving can be blocked.
	// Remedy: Stop that server, move the named files out of the archive, and take a new base backup.
	TimelineCollision = define("timeline_collision", warning)
)

// Problems of the DCS.
var (
	// The member cannot read the DCS. A leader keeps running until its lease expires, or longer in failsafe mode.
	// `check` also reports this if its own host cannot read the DCS: as CRITICAL if no member can either, and as
	// UNKNOWN if no member responds.
	// Remedy: Check the DCS servers, the network and the member's credentials. If the embedded DCS has lost its
	// majority for good, run `pgregent dcs recover`.
	DCSUnreachable = define("dcs_unreachable", warning)

	// The DCS is full or read-only, or the member's permissions have changed. No failover is possible, and `list` shows
	// the last state that could be written.
	// Remedy: Correct the cause. Without failsafe mode, the leader stops when its lease expires.
	DCSWriteFailed = define("dcs_write_failed", critical)

	// etcd rejects the configured password. The previous one is used while it works.
	// Remedy: Set it in etcd, or correct the file and reload.
	DCSPasswordRejected = define("dcs_password_rejected", warning)

	// The embedded etcd of this member has exited and is not serving again yet. The agent restarts it and uses the
	// other members meanwhile.
	// Remedy: Read the log that the problem names. See [failures of the embedded DCS](docs/embedded-dcs.md#failures).
	EmbeddedEtcdDown = define("embedded_etcd_down", warning)

	// The member's Pod lacks the cluster's labels, so Services omit it.
	// Remedy: Add them to the Pod template.
	PodLabelsMissing = define("pod_labels_missing", warning)

	// The Kubernetes Service does not route clients to the leader.
	// Remedy: Check the service account's permissions.
	ServiceNotUpdated = define("service_not_updated", warning)

	// The DCS limits sessions to less than `ttl`.
	// Remedy: Lower `ttl`, or raise the limit.
	TTLTooLong = define("ttl_too_long", warning)
)

// Problems of configuration.
var (
	// PostgreSQL settings failed the preflight check. The last working values stay in effect.
	// Remedy: Correct them where they were made: with `pgregent edit-config`, in the member's file, or with
	// `ALTER SYSTEM RESET`.
	SettingsRejected = define("settings_rejected", warning)

	// The configuration files cannot be written or reloaded.
	// Remedy: Check free space and the directory's owner.
	SettingsNotApplied = define("settings_not_applied", warning)

	// A setting needs a capability that the embedding program's PostgreSQL controller lacks.
	// Remedy: Turn the setting off, or use another controller.
	CapabilityMissing = define("capability_missing", warning)

	// `ALTER SYSTEM` overrides a parameter of the configuration, or has no effect on it. Only `check` reports this.
	// Remedy: Run `ALTER SYSTEM RESET` on that member, and reload.
	AlterSystemConflict = define("alter_system_conflict", warning)

	// A parameter [differs from the leader's](docs/tasks/check.md#differences-between-members). Only `check` reports
	// this.
	// Remedy: Change it at the source that the message names.
	SettingDiffers = define("setting_differs", warning)

	// The leader has loadable modules that this member lacks. Only `check` reports this.
	// Remedy: Install the same packages everywhere.
	LibrariesDiffer = define("libraries_differ", warning)

	// The client rules in `pg_hba.conf` differ from the leader's. Only `check` reports this.
	// Remedy: Use the same `postgresql.pg_hba` everywhere, and reload; or remove it from the files and use
	// `pgregent edit-config --protected`.
	HBADiffers = define("hba_differs", warning)

	// The program of a callback, `before_stop`, `archive_command` or `restore_command` cannot be executed.
	// Remedy: Install the program, or correct the setting.
	ProgramMissing = define("program_missing", warning)

	// The memory or the WAL's file system differs by more than a fifth from the size for which PostgreSQL is
	// configured.
	// Remedy: [Update `pgregent.sizing`](docs/reference/defaults.md#resize-a-machine) in the member's file.
	MachineResized = define("machine_resized", warning)

	// A machine crash can corrupt the database.
	// Remedy: Set `fsync` to `on`.
	FsyncOff = define("fsync_off", warning)

	// A machine crash can leave torn pages.
	// Remedy: Set `full_page_writes` to `on`.
	FullPageWritesOff = define("full_page_writes_off", warning)

	// `default_transaction_read_only` is on for the primary.
	// Remedy: If that is not intended, run the printed command.
	DefaultReadOnly = define("default_read_only", critical)

	// The `config` key is not a JSON object or has invalid values. The last valid ones stay in effect.
	// Remedy: Run `pgregent edit-config`, if necessary with `--replace FILE`.
	DynamicConfigInvalid = define("dynamic_config_invalid", warning)

	// The member does not create a cluster because `bootstrap.dcs` is invalid.
	// Remedy: Correct the file and restart the agent.
	BootstrapConfigInvalid = define("bootstrap_config_invalid", warning)

	// A reload found an error. The previous configuration stays in effect.
	// Remedy: Run `pgregent validate FILE.yml`, correct the file and reload.
	LocalConfigInvalid = define("local_config_invalid", warning)

	// A reload found changes that need a restart of the agent.
	// Remedy: Run `pgregent detach` and start the agent again.
	AgentRestartRequired = define("agent_restart_required", warning)

	// The member has no cluster key, or its key does not open the protected settings in the DCS. It keeps those that it
	// has.
	// Remedy: Give all members the same key. The leader replaces a damaged value; if no member has the settings, delete
	// the DCS key `protected`.
	ProtectedSettingsUnreadable = define("protected_settings_unreadable", warning)

	// The member cannot save the protected settings, update the names in its certificate, or set up archiving for the
	// backups. The previous certificate and archive settings stay in effect.
	// Remedy: Correct the cause, for example by installing pgBackRest. The member retries at least once a minute.
	ProtectedSettingsNotApplied = define("protected_settings_not_applied", warning)

	// Five attempts in a row to reach a destination of notifications have failed, or it has rejected a message. The member that
	// sends reports it until a delivery succeeds. Other members report a command that they could not run.
	// Remedy: Repair or replace the destination, then run `pgregent notify test NAME`.
	NotificationFailed = define("notification_failed", warning)

	// `pgregent.forbid_dcs_commands` is on, and the DCS holds settings that run commands.
	// Remedy: Set them with `pgregent edit-config --protected`, or in the local files. If you did not set them, look
	// for `dynamic configuration changed` in the log.
	ForbiddenSettings = define("forbidden_settings", warning)

	// The REST API has no authentication, a password is a placeholder, or a file with secrets is world-readable.
	// Remedy: `pgregent validate FILE.yml` names the setting. Correct it and reload.
	InsecureConfig = define("insecure_config", warning)
)

// Problems of the agent.
var (
	// Another member cannot reach this one, which therefore cannot win an election or give failsafe grants. Or the members have
	// no REST users, and reject each other's signatures because their superuser or replication passwords differ.
	// Remedy: Check firewalls, certificates, `restapi.connect_address` and `scope`, or make the passwords the same.
	APIUnreachable = define("api_unreachable", warning)

	// Two machines use one member name, often because one is a copy of the other.
	// Remedy: Stop one of them and rename it.
	DuplicateMember = define("duplicate_member", critical)

	// An embedding program's `Scripts` panicked when it was configured.
	// Remedy: Correct the program.
	ScriptsFailed = define("scripts_failed", warning)

	// An IP address, DNS name or pooler may still point at the old primary.
	// Remedy: Correct the error. A script is not retried; other callbacks are.
	CallbackFailed = define("callback_failed", warning)

	// A callback has not returned.
	// Remedy: Check the system that it updates.
	CallbackStalled = define("callback_stalled", warning)

	// The [member's proxy](docs/tasks/member-proxy.md) cannot listen, has learned of no leader, or does not know which
	// `pg_hba` rules a member has loaded.
	// Remedy: Correct the cause; for unknown rules, correct `pg_hba.conf` and reload. The proxy keeps trying.
	ProxyFailed = define("proxy_failed", warning)

	// The named `pg_hba` rule favors the member's address, so its proxy refuses clients that could connect directly.
	// Remedy: [Change the rule, or exempt the clients](docs/tasks/member-proxy.md#client-addresses-and-pg_hba).
	ProxyRefusesClients = define("proxy_refuses_clients", warning)

	// A scheduled restart was not carried out. Shown for ten minutes.
	// Remedy: Repeat the request.
	RestartDropped = define("restart_dropped", note)

	// An accepted reinitialization was not carried out. Shown for ten minutes.
	// Remedy: Repeat the request.
	ReinitDropped = define("reinit_dropped", note)

	// The log's pipe or disk is blocked. The agent keeps running and drops log records.
	// Remedy: Check the program that reads the log.
	LogBlocked = define("log_blocked", warning)

	// The guard cannot guarantee that a primary stops by its lease deadline. This is logged at startup. With
	// `fence.mode: required` it is also listed, and the member is ineligible.
	// Remedy: Provide the prerequisite that the cause names. See [Safety](docs/safety.md).
	FenceDegraded = define("fence_degraded", warning)
)

// Findings about the DCS and availability.
var (
	// An option or the configuration file is invalid.
	// Remedy: Correct it.
	CheckFailed = define("check_failed", unknown)

	// The DCS has no keys for the cluster.
	// Remedy: Check `scope` and `namespace`.
	ClusterNotFound = define("cluster_not_found", unknown)

	// A read took more than half of `retry_timeout`.
	// Remedy: Check the DCS servers' disks and load.
	DCSSlow = define("dcs_slow", warning)

	// One member cannot read the DCS.
	// Remedy: Check its network and credentials.
	DCSReadFailed = define("dcs_read_failed", warning)

	// The embedded DCS on one machine is unreachable.
	// Remedy: Kill a hung `pgregent-etcd`, start the machine, or
	// [replace it](docs/tasks/embedded-dcs.md#replace-a-machine).
	DCSVoterUnreachable = define("dcs_voter_unreachable", warning)

	// The embedded DCS has fewer than three voters, so it stops if one fails.
	// Remedy: Add a member or a witness.
	DCSTooFewVoters = define("dcs_too_few_voters", warning)

	// Automatic failover and fencing are off.
	// Remedy: Run `pgregent resume`.
	ClusterPaused = define("cluster_paused", warning)

	// The leader's PostgreSQL is not running as a primary.
	// Remedy: Resolve its other findings, or read its logs.
	LeaderNotWritable = define("leader_not_writable", critical)

	// A [major upgrade](docs/tasks/upgrade.md) has exceeded the time for its cutover, and writes wait. Streaming and
	// failover are not checked.
	// Remedy: Wait, or run `pgregent upgrade --cancel`.
	UpgradeCutover = define("upgrade_cutover", critical)

	// No member would replace the leader. WARNING for a cluster of one member.
	// Remedy: Add a replica or make one eligible.
	FailoverImpossible = define("failover_impossible", critical)

	// The new leader would have no synchronous standby, and strict mode requires one. Only a note if the cluster has two data
	// members and `synchronous_mode_strict` is on.
	// Remedy: Add a replica.
	FailoverBlocksWrites = define("failover_blocks_writes", warning)

	// The new leader would need this standby as a synchronous one, but its replay is
	// [delayed or paused](docs/tasks/synchronous-replication.md).
	// Remedy: End the delay or pause, add a replica, or tag it `nosync`.
	StandbyCannotFollow = define("standby_cannot_follow", warning)

	// Automatic failover is off because `failover` is `manual`.
	// Remedy: Set it to `automatic`, or [acknowledge](docs/tasks/check.md#acknowledge-a-warning) it.
	FailoverManual = define("failover_manual", warning)

	// `failsafe_mode` is on, but a member runs Patroni, so a DCS outage stops writes under a pgregent leader.
	// Remedy: [Finish the migration](docs/tasks/replace-patroni.md).
	FailsafeSuspended = define("failsafe_suspended", warning)

	// The latest acknowledged commits may exist in only one [site](docs/tasks/sites.md).
	// Remedy: Usually, set `synchronous_cross_site` to `remote_only`.
	SiteLossLosesCommits = define("site_loss_loses_commits", warning)

	// The loss of one site would stop writes, or cost the embedded DCS its majority.
	// Remedy: The finding says what to change.
	SiteLossStopsWrites = define("site_loss_stops_writes", warning)

	// Two site names differ only in case or white space, and count as two sites.
	// Remedy: Correct `site` and restart the agents.
	SiteNamesSimilar = define("site_names_similar", warning)

	// No member is in `preferred_site`.
	// Remedy: Correct the name, or start the members of that site.
	PreferredSiteEmpty = define("preferred_site_empty", warning)

	// There are fewer synchronous standbys than `synchronous_node_count`.
	// Remedy: Repair or add replicas.
	TooFewSyncStandbys = define("too_few_sync_standbys", warning)
)

// Findings of probes.
var (
	// A commit on the primary failed, or took over 40% of `--timeout`.
	// Remedy: Check the synchronous standbys and the disk.
	CommitFailed = define("commit_failed", critical)

	// Sessions in a database are read-only by default.
	// Remedy: Run the printed statement, or ignore the code.
	DatabaseReadOnly = define("database_read_only", critical)

	// A login to a database fails, or no connection is left for ordinary users. WARNING if only on standbys.
	// Remedy: Correct what the error names, or restart the member.
	DatabaseUnavailable = define("database_unavailable", critical)

	// A transaction on the primary has been blocking others for 10 s while idle or prepared, or for a minute while
	// running.
	// Remedy: End it with the printed statement.
	LockHeld = define("lock_held", warning)

	// A failover, switchover or crash would empty unlogged tables. Those of extensions are not reported.
	// Remedy: Run `ALTER TABLE ... SET LOGGED`, or ignore the code.
	UnloggedTables = define("unlogged_tables", warning)

	// A configuration file of PostgreSQL has a syntax error or an unknown parameter.
	// Remedy: Correct the line, and reload.
	ConfigFileInvalid = define("config_file_invalid", warning)

	// A dry run of the next start fails, for example because a preloaded library was removed, WAL or transaction status
	// files that recovery needs were deleted, or `postmaster.pid` is missing.
	// Remedy: Restore what the error names, or run the printed command.
	RestartWouldFail = define("restart_would_fail", warning)

	// A setting in the dynamic configuration is ignored, or not read as it appears.
	// Remedy: Correct or remove it with `pgregent edit-config`.
	SettingQuestionable = define("setting_questionable", note)

	// A signal or a debugger has suspended a process of PostgreSQL, or the guard does not respond.
	// Remedy: Run the printed command.
	ProcessSuspended = define("process_suspended", warning)

	// PostgreSQL may not read or write one of its files or directories. Only `--deep` examines relation files.
	// Remedy: Run the printed command.
	PathUnwritable = define("path_unwritable", warning)

	// A write to the state directory failed.
	// Remedy: Correct the permissions, or repair the file system.
	StateNotWritable = define("state_not_writable", critical)

	// The member cannot open a replication connection to another.
	// Remedy: Correct the role, `pg_hba` or the network.
	ReplicationFailed = define("replication_failed", warning)

	// `use_pg_rewind` is on, but the rewind user cannot log in to another member or read its files.
	// Remedy: Run the printed `GRANT`, or correct the role or `pg_hba`.
	RewindImpossible = define("rewind_impossible", warning)

	// The member cannot reach the REST API or the embedded DCS of another that is running.
	// Remedy: Repair the network.
	LinkBroken = define("link_broken", warning)

	// A probe had no result. NOTE for Patroni, and for a database that is being dropped or copied.
	// Remedy: Usually, raise `--timeout`.
	NotTested = define("not_tested", unknown)

	// The primary has archived no WAL, and pgregent does not manage its backups.
	// Remedy: Set up backups.
	NotArchived = define("not_archived", note)

	// A switchover, restart or upgrade is within its time.
	// Remedy: Run the check again.
	PlannedOperation = define("planned_operation", note)
)

// Findings about members.
var (
	// Its REST API does not respond. CRITICAL for the leader.
	// Remedy: Start the member, or check the network.
	MemberUnreachable = define("member_unreachable", warning)

	// The member has no key in the DCS.
	// Remedy: Start it, or [remove it](docs/tasks/members.md).
	MemberMissing = define("member_missing", warning)

	// The server at its address has another CA than the other members, as after a second `pgregent init`.
	// Remedy: Stop it, and [replace the machine](docs/tasks/embedded-dcs.md#replace-a-machine).
	MemberForeign = define("member_foreign", critical)

	// Its REST API rejects the credentials, or TLS fails.
	// Remedy: Correct the `ctl` section.
	MemberAccessDenied = define("member_access_denied", unknown)

	// `GET /diagnostics` failed. WARNING if only its SQL query did, or if the regular samples keep failing; NOTE for
	// Patroni.
	// Remedy: Check the user's role and the member's load.
	DiagnosticsUnavailable = define("diagnostics_unavailable", unknown)

	// A replica's PostgreSQL is not running. CRITICAL for a standby leader.
	// Remedy: Wait for a start or clone, or read its logs.
	PostgresUnavailable = define("postgres_unavailable", warning)

	// A replica is behind the member it streams from. Replay lag is allowed with the tag `nofailover`.
	// Remedy: End the sessions that the finding names, or check its network and disk.
	ReplicaLagging = define("replica_lagging", warning)

	// A changed parameter needs a restart.
	// Remedy: Run `pgregent restart --rolling --pending`.
	RestartPending = define("restart_pending", warning)

	// Another release of PostgreSQL is installed than is running. New sessions may fail to load PL/pgSQL and
	// extensions.
	// Remedy: Run `pgregent restart --rolling --pending` at once.
	NewBinaries = define("new_binaries_installed", warning)

	// The last [rolling restart](docs/tasks/rolling-restart.md) stopped before its end.
	// Remedy: Correct the cause and repeat it, or run `pgregent flush rolling-restart`.
	RollingRestartFailed = define("rolling_restart_failed", warning)
)

// Findings about routes and logical consumers.
var (
	// A route does not lead to the primary. The finding has the route's own error.
	// Remedy: The finding says what to change.
	RouteBroken = define("route_broken", critical)

	// A logical slot on the primary has unconfirmed WAL and does not advance.
	// Remedy: Start or repair the consumer, or correct `synchronized_standby_slots`.
	ConsumerStalled = define("consumer_stalled", warning)
)

// Findings about backups.
var (
	// Backups are not enabled, and `archive_mode` is off. Not reported for a standby cluster, or if the leader is
	// Patroni or a program that calls `ha.New` itself.
	// Remedy: Run `pgregent backup enable`, or [acknowledge](docs/tasks/check.md#acknowledge-a-warning) it.
	NoBackups = define("no_backups", warning)

	// The cluster has its own setup for archiving. pgregent neither takes nor tests its backups.
	// Remedy: Test restores yourself, or enable backups.
	BackupsUnmanaged = define("backups_unmanaged", note)

	// The leader has not read the repository yet, or not for 20 minutes.
	// Remedy: Read the leader's log.
	BackupsUnknown = define("backups_unknown", unknown)

	// The leader cannot read the repository, so nothing is shown as restorable. Or the named member cannot read it, or
	// its pgBackRest is too old for the backups. Or a Go program cannot enable its `Config.Backups`.
	// Remedy: Repair it, its mount, its credentials or the network.
	RepositoryUnreachable = define("repository_unreachable", warning)

	// The leader can read the repository, but not write to it.
	// Remedy: Correct its permissions, mount options or credentials.
	RepositoryNotWritable = define("repository_not_writable", warning)

	// The repository has no space left.
	// Remedy: [Free space](docs/tasks/backups.md#free-space-in-the-repository).
	RepositoryFull = define("repository_full", warning)

	// A directory has no room for another full backup, or has less than 10% and less than 20 GB free.
	// Remedy: [Free space](docs/tasks/backups.md#free-space-in-the-repository).
	RepositorySpaceLow = define("repository_space_low", warning)

	// The repository's files were deleted, or its file system is not mounted.
	// Remedy: Mount it, or run `pgregent backup enable`.
	RepositoryEmptied = define("repository_emptied", critical)

	// The files that describe the repository are missing or unreadable, or belong to another cluster.
	// Remedy: Put them back, or run `pgregent backup enable` with another repository.
	RepositoryDamaged = define("repository_damaged", critical)

	// A cluster that was restored from the repository has taken it over. This one has stopped archiving, and WAL
	// accumulates in `pg_wal`.
	// Remedy: Stop this cluster, or run `pgregent backup enable` with another repository, or `pgregent backup disable`.
	RepositoryTakenOver = define("repository_taken_over", critical)

	// The cluster was created by `init --restore`, and does not write to the repository yet.
	// Remedy: Once the original cluster is gone, run `pgregent backup enable --original-is-gone`.
	RepositoryReadOnly = define("repository_read_only", warning)

	// Backups are enabled, but `archive_mode` is off on the primary.
	// Remedy: Run `pgregent restart --rolling --pending`.
	ArchivingOff = define("archiving_off", warning)

	// No backup is complete, undamaged and part of the cluster's history. WARNING until the repository has its first
	// one.
	// Remedy: Wait for the running backup, or run `pgregent backup run`.
	NoUsableBackup = define("no_usable_backup", critical)

	// The latest backup failed.
	// Remedy: Correct what the error names, and run `pgregent backup run`.
	BackupFailed = define("backup_failed", warning)

	// The removal of expired backups failed.
	// Remedy: Correct what the error names.
	ExpiryFailed = define("expiry_failed", warning)

	// Old backups are kept because a restore may be reading them. WARNING after a day.
	// Remedy: Let the restore finish or cancel it, or make the member's REST API reachable.
	ExpiryPostponed = define("expiry_postponed", note)

	// A backup is late by a quarter of its interval, and at least by 20 minutes. While a job is running, it may be
	// later by another interval.
	// Remedy: Read the leader's log, and run `pgregent backup run`.
	BackupOverdue = define("backup_overdue", warning)

	// The latest restore test found that the backup does not restore correctly.
	// Remedy: Run `pgregent check --deep`, then take and test a full backup.
	RestoreTestFailed = define("restore_test_failed", warning)

	// No backup that reaches the end of the archive has passed a restore test, the latest attempt had no result, or one
	// is late as for `backup_overdue`.
	// Remedy: Run `pgregent backup test`.
	RestoreUntested = define("restore_untested", warning)

	// A backup is damaged, the archive has a gap, or another server has archived a timeline there. NOTE if the latest
	// backup does not depend on it.
	// Remedy: Remove the cause, and take a full backup. For a timeline, run a switchover first.
	RepositoryDefect = define("repository_defect", warning)

	// The cluster is older than the retention, but cannot be restored that far back.
	// Remedy: Keep other backups until the printed time.
	RetentionNotReached = define("retention_not_reached", note)
)

// Findings about resources and security.
var (
	// A replication slot retains too much WAL.
	// Remedy: Start its consumer. Only if that is gone for good, drop the slot.
	SlotRetainsWAL = define("slot_retains_wal", warning)

	// A slot retains half of [`max_slot_wal_keep_size`](docs/reference/defaults.md#the-limit-on-wal-that-slots-retain),
	// beyond which it is invalidated.
	// Remedy: Let its consumer catch up, or add disk space.
	SlotNearLimit = define("slot_near_limit", warning)

	// A slot has lost WAL that its consumer needs.
	// Remedy: Drop it and initialize the consumer again.
	SlotInvalidated = define("slot_invalidated", warning)

	// At least 64 files wait to be archived, the oldest for more than a minute.
	// Remedy: Speed up archiving; with backups, raise the option `process-max`.
	ArchiveBehind = define("archive_behind", warning)

	// The file system of the data or WAL has less than 10% and less than 20 GB free, or less than 10% and less than a
	// million of its inodes.
	// Remedy: Free or add space.
	DiskLow = define("disk_low", warning)

	// The member's clock differs from those of the others by more than 5 s, or the time of its PostgreSQL differs from its machine's.
	// `now()`, commit times and the targets of restores jump when it becomes the leader.
	// Remedy: Synchronize the clocks with NTP.
	ClockOffset = define("clock_offset", warning)

	// A certificate of the agent or of PostgreSQL expires soon.
	// Remedy: [Renew it](docs/tasks/tls.md).
	CertificateExpiring = define("certificate_expiring", warning)

	// `--deep` could not verify all data of the member.
	// Remedy: Correct the cause that the finding names, and repeat it.
	DataUnverified = define("data_unverified", unknown)

	// `--deep` found that `data_checksums` is off.
	// Remedy: Run `pg_checksums` on one stopped member at a time.
	ChecksumsOff = define("checksums_off", note)

	// With `pgregent.patroni_defaults`, the REST API is not on a loopback address and has no access control.
	// Remedy: Set `restapi.authentication`.
	APIUnauthenticated = define("api_unauthenticated", warning)

	// The REST API is not on a loopback address and does not use TLS.
	// Remedy: [Turn on TLS](docs/tasks/tls.md).
	APIUnencrypted = define("api_unencrypted", note)
)

// Findings about limits and data integrity.
var (
	// The oldest unfrozen transaction ID is 300 million older than `autovacuum_freeze_max_age`. CRITICAL from the age
	// of 1.6 billion; writes fail at about 2.14 billion.
	// Remedy: Release the slot, prepared transaction, session or standby that the finding names, and run
	// `vacuumdb --all`.
	XIDWraparound = define("xid_wraparound", warning)

	// Like `xid_wraparound`, for multixact IDs, or 70% of the space for multixact members is used (CRITICAL from 85%).
	// Remedy: End old transactions, and run `vacuumdb --all`.
	MultiXactWraparound = define("multixact_wraparound", warning)

	// `autovacuum` or `track_counts` is off on the leader.
	// Remedy: Turn it on, or [acknowledge](docs/tasks/check.md#acknowledge-a-warning) it.
	AutovacuumOff = define("autovacuum_off", warning)

	// A sequence without `CYCLE` has used 80% of its range, or of that of the column that owns it.
	// Remedy: Change both to `bigint`.
	SequenceNearEnd = define("sequence_near_end", warning)

	// 90% of the connections for ordinary users are in use.
	// Remedy: Terminate idle sessions, or raise `max_connections`.
	ConnectionsHigh = define("connections_high", warning)

	// The collation library has another version than a database, or a collation in an index, has recorded. PostgreSQL
	// 14 records none for databases.
	// Remedy: Run `REINDEX`, and then the printed `ALTER ... REFRESH`.
	CollationStale = define("collation_version_stale", warning)

	// `pg_stat_database` shows a checksum failure since the last `--deep`, a base backup has logged one while this
	// agent was running, or the latest backup contains a damaged page.
	// Remedy: Run `pgregent check --deep`.
	ChecksumFailed = define("checksum_failed", warning)

	// PostgreSQL or one of its backends has crashed in the last 24 hours, while this agent was running. An alert fires
	// for an hour.
	// Remedy: Read PostgreSQL's log. After signal 9, look for the OOM killer in the kernel log.
	PostgresCrashed = define("postgres_crashed", note)

	// `synchronous_mode` is enabled, but a [subscription](docs/tasks/logical-replication.md#subscribe-to-another-server)
	// does not wait for standbys.
	// Remedy: Run the printed statement.
	SubscriptionAsynchronous = define("subscription_asynchronous", warning)

	// The leader's `output_plugin_libraries` lacks the plugin of a logical slot.
	// Remedy: Add it on all members.
	PluginNotAllowed = define("plugin_not_allowed", warning)
)

// Findings about differences between members.
var (
	// The version of the running PostgreSQL differs from the leader's.
	// Remedy: Finish the [upgrade](docs/tasks/upgrade.md).
	PostgresVersionDiffers = define("postgres_version_differs", warning)

	// The version of pgregent differs from the leader's, or one member runs Patroni.
	// Remedy: Finish the upgrade or migration.
	AgentVersionDiffers = define("agent_version_differs", warning)

	// The member has an older generation of the [protected settings](docs/tasks/configure.md#protected-settings) than
	// another.
	// Remedy: If it lasts, check the member's access to the DCS and the other members.
	ProtectedSettingsLag = define("protected_settings_lag", warning)

	// The names or versions in `pg_available_extensions` differ from the leader's.
	// Remedy: Install the same packages everywhere.
	ExtensionsDiffer = define("extensions_differ", warning)

	// `data_checksums` differs from the leader's.
	// Remedy: Run `pg_checksums`, or reinitialize the replica.
	ChecksumsDiffer = define("checksums_differ", warning)

	// The comparison with the leader failed. NOTE during a planned operation, or if either server is down.
	// Remedy: Correct what the error names.
	NotCompared = define("not_compared", unknown)
)
