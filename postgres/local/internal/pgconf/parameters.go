package pgconf

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pgregent/pgregent/postgres"
)

// IsRecoveryParameter reports whether name is a recovery parameter. As in Patroni, these are written only for replicas
// and are removed from postgresql.auto.conf.
func IsRecoveryParameter(name string) bool {
	switch name {
	case "archive_cleanup_command", "promote_trigger_file", "trigger_file", "standby_mode", "recovery_end_command",
		"recovery_min_apply_delay",
		"recovery_target", "recovery_target_action", "recovery_target_inclusive", "recovery_target_lsn",
		"recovery_target_name", "recovery_target_time", "recovery_target_timeline", "recovery_target_xid",
		"restore_command", "primary_conninfo", "primary_slot_name":
		return true
	}
	return false
}

// HotStandbyLimitParameters returns the parameters that must be at least as high on a standby as on its primary, in
// pg_control order.
func HotStandbyLimitParameters() []string {
	return []string{"max_connections", "max_worker_processes", "max_wal_senders", "max_prepared_transactions",
		"max_locks_per_transaction"}
}

// AddRaisedToPendingRestart adds to pending the parameters that were raised above their configured values at start
// because pg_control required it. PostgreSQL would flag them only after the next reload.
func AddRaisedToPendingRestart(pending map[string]postgres.Change, effective map[string]int,
	parameters map[string]string) map[string]postgres.Change {
	for name, have := range effective {
		want, err := strconv.Atoi(strings.TrimSpace(parameters[name]))
		if _, known := pending[name]; err != nil || known || have == want {
			continue
		}
		if pending == nil {
			pending = map[string]postgres.Change{}
		}
		pending[name] = postgres.Change{Old: strconv.Itoa(have), New: strconv.Itoa(want)}
	}
	return pending
}

// DescribeParameterBelowPrimary describes a standby parameter that is lower than the primary's value in pg_control, or
// returns "". PostgreSQL pauses replay in that case until it is restarted.
func DescribeParameterBelowPrimary(effective, control map[string]int) string {
	for _, name := range slices.Sorted(maps.Keys(effective)) {
		if need := control[name]; effective[name] < need {
			return fmt.Sprintf("%s is %d, and the primary has %d", name, effective[name], need)
		}
	}
	return ""
}

// IsParameterName reports whether name is a syntactically valid parameter name, including custom ones. Names are
// written to postgresql.conf verbatim, so a newline could inject unvalidated parameters.
func IsParameterName(name string) bool { return parameterNamePattern.MatchString(name) }

var parameterNamePattern = regexp.MustCompile(`^[a-z_][a-z0-9_.$]*$`)

// RaiseToPrimaryValues returns a copy of parameters, raised to the primary's values in control. With lower values a
// standby would fail to start or pause replay.
func RaiseToPrimaryValues(parameters map[string]string, control map[string]int) map[string]string {
	out := maps.Clone(parameters)
	for name, need := range control {
		have, err := strconv.Atoi(strings.TrimSpace(out[name]))
		if err == nil && have < need {
			out[name] = strconv.Itoa(need)
		}
	}
	return out
}

// ArchiveRecoveryParameters returns the parameters that define an archive recovery.
func ArchiveRecoveryParameters() []string {
	return append(RecoveryTargetParameters(), "restore_command", "archive_cleanup_command", "recovery_end_command",
		"recovery_target_inclusive", "recovery_target_timeline", "recovery_target_action")
}

// RecoveryTargetParameters returns the recovery target parameters, of which at most one may be set.
func RecoveryTargetParameters() []string {
	return []string{"recovery_target", "recovery_target_time", "recovery_target_name", "recovery_target_lsn",
		"recovery_target_xid"}
}

// IsUnknownParameterError reports whether a message of PostgreSQL says that it has no parameter of that name.
func IsUnknownParameterError(name, message string) bool {
	return strings.Contains(message, `unrecognized configuration parameter "`+name+`"`)
}
