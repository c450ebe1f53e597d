package problem

// Unclassified is the code of a problem that was reported only as text.
const Unclassified Code = "unclassified"

// Problems of leadership and failover.
const (
	NoLeader                Code = "no_leader"
	UnexpectedFailsafeGrant Code = "unexpected_failsafe_grant"
	ScopeChanged            Code = "scope_changed"
	UnmanagedPrimary        Code = "unmanaged_primary"
	PromotionStalled        Code = "promotion_stalled"
	PromotionBlocked        Code = "promotion_blocked"
	PromotionSlow           Code = "promotion_slow"
	WALRolledBack           Code = "wal_rolled_back"
	AheadOfPrimary          Code = "ahead_of_primary"
	RemotePrimaryWritable   Code = "remote_primary_writable"
	WorseThanLeader         Code = "worse_than_leader"
)

// Problems of PostgreSQL and its data directory.
const (
	PostgresNotRunning   Code = "postgres_not_running"
	PostgresUnresponsive Code = "postgres_unresponsive"
	NewSessionsFail      Code = "new_sessions_fail"
	NewSessionsBlocked   Code = "new_sessions_blocked"
	NewSessionsRejected  Code = "new_sessions_rejected"
	LoginFailed          Code = "login_failed"
	SessionRejected      Code = "session_rejected"
	PasswordRejected     Code = "password_rejected"
	TLSFilesInvalid      Code = "tls_files_invalid"
	CertificateExpired   Code = "certificate_expired"
	DataDirIncomplete    Code = "data_dir_incomplete"
	RelationFilesMissing Code = "relation_files_missing"
	DataDamaged          Code = "data_damaged"
	DataDirUnusable      Code = "data_dir_unusable"
	SystemIDMismatch     Code = "system_id_mismatch"
	MajorVersionMismatch Code = "major_version_mismatch"
	BackupRestored       Code = "backup_restored"
	RecoveryFailed       Code = "recovery_failed"
	DiskFull             Code = "disk_full"
	DiskFailed           Code = "disk_failed"
	DirectoryUnwritable  Code = "directory_unwritable"
	DiskSlow             Code = "disk_slow"
	InitdbFailed         Code = "initdb_failed"
	BootstrapFailed      Code = "bootstrap_failed"
	CloneFailed          Code = "clone_failed"
	CloneFallback        Code = "clone_fallback"
	RewindFailed         Code = "rewind_failed"
	UpgradeStepFailed    Code = "upgrade_step_failed"
	RestoreStepFailed    Code = "restore_step_failed"
	ArchiveFailing       Code = "archive_failing"
	ArchiveStalled       Code = "archive_stalled"
	ArchiveGap           Code = "archive_gap"
	RestoreCommandHangs  Code = "restore_command_hangs"
	StrayTimeline        Code = "stray_timeline"
	TimelineCollision    Code = "timeline_collision"
)

// Problems of replication.
const (
	CannotJoin                  Code = "cannot_join"
	NotStreaming                Code = "not_streaming"
	ReplicationRefused          Code = "replication_refused"
	LeaderCertificateInvalid    Code = "leader_certificate_invalid"
	WALRemoved                  Code = "wal_removed"
	ReplayPaused                Code = "replay_paused"
	ReplayBlocked               Code = "replay_blocked"
	NoSyncStandby               Code = "no_sync_standby"
	CommitsBlocked              Code = "commits_blocked"
	SyncStandbyIrreplaceable    Code = "sync_standby_irreplaceable"
	SyncStandbyStalled          Code = "sync_standby_stalled"
	SyncStandbyUnverified       Code = "sync_standby_unverified"
	SyncStandbyNameInvalid      Code = "sync_standby_name_invalid"
	SiteMissing                 Code = "site_missing"
	SynchronousCommitOff        Code = "synchronous_commit_off"
	SynchronousCommitOverridden Code = "synchronous_commit_overridden"
	SyncStandbyNamesUnmet       Code = "sync_standby_names_unmet"
)

// Problems of replication slots.
const (
	SlotsFillingDisk     Code = "slots_filling_disk"
	SlotUpdateFailed     Code = "slot_update_failed"
	SlotNameConflict     Code = "slot_name_conflict"
	SlotUndeclared       Code = "slot_undeclared"
	SlotWithheld         Code = "slot_withheld"
	SlotAheadOfWAL       Code = "slot_ahead_of_wal"
	LogicalSlotsNotReady Code = "logical_slots_not_ready"
)

// Problems of the DCS.
const (
	DCSUnreachable      Code = "dcs_unreachable"
	DCSWriteFailed      Code = "dcs_write_failed"
	DCSPasswordRejected Code = "dcs_password_rejected"
	EmbeddedEtcdDown    Code = "embedded_etcd_down"
	PodLabelsMissing    Code = "pod_labels_missing"
	ServiceNotUpdated   Code = "service_not_updated"
	TTLTooLong          Code = "ttl_too_long"
)

// Problems of configuration.
const (
	SettingsRejected       Code = "settings_rejected"
	SettingsNotApplied     Code = "settings_not_applied"
	AlterSystemConflict    Code = "alter_system_conflict"
	SettingDiffers         Code = "setting_differs"
	LibrariesDiffer        Code = "libraries_differ"
	HBADiffers             Code = "hba_differs"
	ProgramMissing         Code = "program_missing"
	MachineResized         Code = "machine_resized"
	FsyncOff               Code = "fsync_off"
	FullPageWritesOff      Code = "full_page_writes_off"
	DefaultReadOnly        Code = "default_read_only"
	DynamicConfigInvalid   Code = "dynamic_config_invalid"
	BootstrapConfigInvalid Code = "bootstrap_config_invalid"
	LocalConfigInvalid     Code = "local_config_invalid"
	AgentRestartRequired   Code = "agent_restart_required"
	CapabilityMissing      Code = "capability_missing"
	ForbiddenSettings      Code = "forbidden_settings"
	InsecureConfig         Code = "insecure_config"

	ProtectedSettingsUnreadable Code = "protected_settings_unreadable"
	ProtectedSettingsNotApplied Code = "protected_settings_not_applied"
)

// Problems of the agent.
const (
	APIUnreachable  Code = "api_unreachable"
	DuplicateMember Code = "duplicate_member"
	ScriptsFailed   Code = "scripts_failed"
	CallbackFailed  Code = "callback_failed"
	CallbackStalled Code = "callback_stalled"
	RestartDropped  Code = "restart_dropped"
	ReinitDropped   Code = "reinit_dropped"
	LogBlocked      Code = "log_blocked"
	FenceDegraded   Code = "fence_degraded"

	ProxyFailed         Code = "proxy_failed"
	ProxyRefusesClients Code = "proxy_refuses_clients"
)
