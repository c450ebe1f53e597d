package check

import (
	"github.com/pgregent/pgregent/ha/health"
	"github.com/pgregent/pgregent/problem"
)

// The codes of conditions that only a check detects. The others are in package problem. Scripts depend on the codes, so
// they never change.
const (
	codeCheckFailed          problem.Code = health.CodeCheckFailed
	codeClusterNotFound      problem.Code = "cluster_not_found"
	codeDCSSlow              problem.Code = "dcs_slow"
	codeDCSReadFailed        problem.Code = "dcs_read_failed"
	codeDCSVoterUnreachable  problem.Code = "dcs_voter_unreachable"
	codeDCSTooFewVoters      problem.Code = "dcs_too_few_voters"
	codeClusterPaused        problem.Code = "cluster_paused"
	codeLeaderNotWritable    problem.Code = "leader_not_writable"
	codeUpgradeCutover       problem.Code = "upgrade_cutover"
	codeFailoverImpossible   problem.Code = health.CodeFailoverImpossible
	codeFailoverBlocksWrites problem.Code = "failover_blocks_writes"
	codeFailoverManual       problem.Code = "failover_manual"
	codeStandbyCannotFollow  problem.Code = "standby_cannot_follow"
	codeSiteLossLosesCommits problem.Code = "site_loss_loses_commits"
	codeSiteLossStopsWrites  problem.Code = "site_loss_stops_writes"
	codeSiteNamesSimilar     problem.Code = "site_names_similar"
	codePreferredSiteEmpty   problem.Code = "preferred_site_empty"
	codeTooFewSyncStandbys   problem.Code = "too_few_sync_standbys"

	codeCommitFailed        problem.Code = "commit_failed"
	codeDatabaseReadOnly    problem.Code = "database_read_only"
	codeDatabaseUnavailable problem.Code = "database_unavailable"
	codeLockHeld            problem.Code = "lock_held"
	codeUnloggedTables      problem.Code = "unlogged_tables"
	codeConfigFileInvalid   problem.Code = "config_file_invalid"
	codeRestartWouldFail    problem.Code = "restart_would_fail"
	codeChecksumFailed      problem.Code = "checksum_failed"
	codeSettingQuestionable problem.Code = "setting_questionable"
	codeProcessSuspended    problem.Code = "process_suspended"
	codePathUnwritable      problem.Code = "path_unwritable"
	codeStateNotWritable    problem.Code = "state_not_writable"
	codeReplicationFailed   problem.Code = "replication_failed"
	codeRewindImpossible    problem.Code = "rewind_impossible"
	codeLinkBroken          problem.Code = "link_broken"
	codeNotTested           problem.Code = "not_tested"
	codeNotArchived         problem.Code = "not_archived"
	codePlannedOperation    problem.Code = health.CodePlannedOperation

	codeMemberUnreachable      problem.Code = "member_unreachable"
	codeMemberMissing          problem.Code = "member_missing"
	codeMemberForeign          problem.Code = "member_foreign"
	codeMemberAccessDenied     problem.Code = "member_access_denied"
	codeDiagnosticsUnavailable problem.Code = "diagnostics_unavailable"
	codePostgresUnavailable    problem.Code = "postgres_unavailable"
	codeReplicaLagging         problem.Code = "replica_lagging"
	codeRestartPending         problem.Code = "restart_pending"
	codeNewBinaries            problem.Code = health.CodeNewBinaries
	codeRollingRestartFailed   problem.Code = "rolling_restart_failed"

	codeSlotRetainsWAL      problem.Code = "slot_retains_wal"
	codeSlotNearLimit       problem.Code = "slot_near_limit"
	codeSlotInvalidated     problem.Code = "slot_invalidated"
	codeDiskLow             problem.Code = "disk_low"
	codeCertificateExpiring problem.Code = "certificate_expiring"
	codeAPIUnauthenticated  problem.Code = "api_unauthenticated"
	codeAPIUnencrypted      problem.Code = "api_unencrypted"

	codeNoBackups             problem.Code = "no_backups"
	codeBackupsUnmanaged      problem.Code = "backups_unmanaged"
	codeBackupsUnknown        problem.Code = "backups_unknown"
	codeRepositoryUnreachable problem.Code = "repository_unreachable"
	codeRepositoryTakenOver   problem.Code = "repository_taken_over"
	codeRepositoryReadOnly    problem.Code = "repository_read_only"
	codeArchivingOff          problem.Code = "archiving_off"
	codeNoUsableBackup        problem.Code = "no_usable_backup"
	codeBackupOverdue         problem.Code = "backup_overdue"
	codeBackupFailed          problem.Code = "backup_failed"
	codeExpiryFailed          problem.Code = "expiry_failed"
	codeExpiryPostponed       problem.Code = "expiry_postponed"
	codeRestoreTestFailed     problem.Code = "restore_test_failed"
	codeRestoreUntested       problem.Code = "restore_untested"
	codeRepositoryDefect      problem.Code = "repository_defect"
	codeRetentionNotReached   problem.Code = "retention_not_reached"

	codeRouteBroken     problem.Code = "route_broken"
	codeConsumerStalled problem.Code = "consumer_stalled"

	codePostgresVersionDiffers problem.Code = "postgres_version_differs"
	codeAgentVersionDiffers    problem.Code = "agent_version_differs"
	codeExtensionsDiffer       problem.Code = "extensions_differ"
	codeChecksumsDiffer        problem.Code = "checksums_differ"
	codeNotCompared            problem.Code = "not_compared"
	codeProtectedSettingsLag   problem.Code = "protected_settings_lag"
	codeCollationDiffers       problem.Code = "collation_version_differs"
)
