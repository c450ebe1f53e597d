// Package problemcode defines the codes of the problems that members report.
package problemcode

import "github.com/pgregent/pgregent/problem"

// Problems of leadership and failover.
const (
	NoLeader                problem.Code = "no_leader"
	UnexpectedFailsafeGrant problem.Code = "unexpected_failsafe_grant"
	ScopeChanged            problem.Code = "scope_changed"
	UnmanagedPrimary        problem.Code = "unmanaged_primary"
	PromotionStalled        problem.Code = "promotion_stalled"
	PromotionBlocked        problem.Code = "promotion_blocked"
	PromotionSlow           problem.Code = "promotion_slow"
	WALRolledBack           problem.Code = "wal_rolled_back"
	AheadOfPrimary          problem.Code = "ahead_of_primary"
	RemotePrimaryWritable   problem.Code = "remote_primary_writable"
	WorseThanLeader         problem.Code = "worse_than_leader"
)

// Problems of PostgreSQL and its data directory.
const (
	PostgresNotRunning   problem.Code = "postgres_not_running"
	PostgresUnresponsive problem.Code = "postgres_unresponsive"
	NewSessionsFail      problem.Code = "new_sessions_fail"
	NewSessionsBlocked   problem.Code = "new_sessions_blocked"
	NewSessionsRejected  problem.Code = "new_sessions_rejected"
	LoginFailed          problem.Code = "login_failed"
	SessionRejected      problem.Code = "session_rejected"
	PasswordRejected     problem.Code = "password_rejected"
	TLSFilesInvalid      problem.Code = "tls_files_invalid"
	CertificateExpired   problem.Code = "certificate_expired"
	DataDirIncomplete    problem.Code = "data_dir_incomplete"
	RelationFilesMissing problem.Code = "relation_files_missing"
	DataDamaged          problem.Code = "data_damaged"
	DataDirUnusable      problem.Code = "data_dir_unusable"
	SystemIDMismatch     problem.Code = "system_id_mismatch"
	MajorVersionMismatch problem.Code = "major_version_mismatch"
	BackupRestored       problem.Code = "backup_restored"
	RecoveryFailed       problem.Code = "recovery_failed"
	DiskFull             problem.Code = "disk_full"
	DiskFailed           problem.Code = "disk_failed"
	DirectoryUnwritable  problem.Code = "directory_unwritable"
	DiskSlow             problem.Code = "disk_slow"
	InitdbFailed         problem.Code = "initdb_failed"
	BootstrapFailed      problem.Code = "bootstrap_failed"
	CloneFailed          problem.Code = "clone_failed"
	CloneFallback        problem.Code = "clone_fallback"
	RewindFailed         problem.Code = "rewind_failed"
	UpgradeStepFailed    problem.Code = "upgrade_step_failed"
	RestoreStepFailed    problem.Code = "restore_step_failed"
	ArchiveFailing       problem.Code = "archive_failing"
	ArchiveStalled       problem.Code = "archive_stalled"
	ArchiveGap           problem.Code = "archive_gap"
	RestoreCommandHangs  problem.Code = "restore_command_hangs"
	StrayTimeline        problem.Code = "stray_timeline"
	TimelineCollision    problem.Code = "timeline_collision"
)

// Problems of replication.
const (
	CannotJoin                  problem.Code = "cannot_join"
	NotStreaming                problem.Code = "not_streaming"
	ReplicationRefused          problem.Code = "replication_refused"
	LeaderCertificateInvalid    problem.Code = "leader_certificate_invalid"
	WALRemoved                  problem.Code = "wal_removed"
	ReplayPaused                problem.Code = "replay_paused"
	ReplayBlocked               problem.Code = "replay_blocked"
	NoSyncStandby               problem.Code = "no_sync_standby"
	CommitsBlocked              problem.Code = "commits_blocked"
	SyncStandbyIrreplaceable    problem.Code = "sync_standby_irreplaceable"
	SyncStandbyStalled          problem.Code = "sync_standby_stalled"
	SyncStandbyUnverified       problem.Code = "sync_standby_unverified"
	SyncStandbyNameInvalid      problem.Code = "sync_standby_name_invalid"
	SiteMissing                 problem.Code = "site_missing"
	SynchronousCommitOff        problem.Code = "synchronous_commit_off"
	SynchronousCommitOverridden problem.Code = "synchronous_commit_overridden"
	SyncStandbyNamesUnmet       problem.Code = "sync_standby_names_unmet"
)

// Problems of replication slots.
const (
	SlotsFillingDisk     problem.Code = "slots_filling_disk"
	SlotUpdateFailed     problem.Code = "slot_update_failed"
	SlotNameConflict     problem.Code = "slot_name_conflict"
	SlotUndeclared       problem.Code = "slot_undeclared"
	SlotWithheld         problem.Code = "slot_withheld"
	SlotAheadOfWAL       problem.Code = "slot_ahead_of_wal"
	LogicalSlotsNotReady problem.Code = "logical_slots_not_ready"
)

// Problems of the DCS.
const (
	DCSUnreachable      problem.Code = "dcs_unreachable"
	DCSWriteFailed      problem.Code = "dcs_write_failed"
	DCSPasswordRejected problem.Code = "dcs_password_rejected"
	EmbeddedEtcdDown    problem.Code = "embedded_etcd_down"
	PodLabelsMissing    problem.Code = "pod_labels_missing"
	ServiceNotUpdated   problem.Code = "service_not_updated"
	TTLTooLong          problem.Code = "ttl_too_long"
)

// Problems of configuration.
const (
	SettingsRejected       problem.Code = "settings_rejected"
	SettingsNotApplied     problem.Code = "settings_not_applied"
	AlterSystemConflict    problem.Code = "alter_system_conflict"
	SettingDiffers         problem.Code = "setting_differs"
	LibrariesDiffer        problem.Code = "libraries_differ"
	HBADiffers             problem.Code = "hba_differs"
	ProgramMissing         problem.Code = "program_missing"
	MachineResized         problem.Code = "machine_resized"
	FsyncOff               problem.Code = "fsync_off"
	FullPageWritesOff      problem.Code = "full_page_writes_off"
	DefaultReadOnly        problem.Code = "default_read_only"
	DynamicConfigInvalid   problem.Code = "dynamic_config_invalid"
	BootstrapConfigInvalid problem.Code = "bootstrap_config_invalid"
	LocalConfigInvalid     problem.Code = "local_config_invalid"
	AgentRestartRequired   problem.Code = "agent_restart_required"
	CapabilityMissing      problem.Code = "capability_missing"
	ForbiddenSettings      problem.Code = "forbidden_settings"
	InsecureConfig         problem.Code = "insecure_config"

	ProtectedSettingsUnreadable problem.Code = "protected_settings_unreadable"
	ProtectedSettingsNotApplied problem.Code = "protected_settings_not_applied"
)

// Problems of the agent.
const (
	APIUnreachable  problem.Code = "api_unreachable"
	DuplicateMember problem.Code = "duplicate_member"
	ScriptsFailed   problem.Code = "scripts_failed"
	CallbackFailed  problem.Code = "callback_failed"
	CallbackStalled problem.Code = "callback_stalled"
	RestartDropped  problem.Code = "restart_dropped"
	ReinitDropped   problem.Code = "reinit_dropped"
	LogBlocked      problem.Code = "log_blocked"
	FenceDegraded   problem.Code = "fence_degraded"

	ProxyFailed         problem.Code = "proxy_failed"
	ProxyRefusesClients problem.Code = "proxy_refuses_clients"
)
