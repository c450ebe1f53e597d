package local

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pgregent/pgregent/postgres"
)

// isRecoveryParameter reports whether name is a recovery parameter. As in Patroni, these are written only for replicas
// and are removed from postgresql.auto.conf.
func isRecoveryParameter(name string) bool {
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

// serverParameters derives the parameters of postgresql.conf from the settings. It lowercases names, validates and
// defaults the protected parameters, separates the recovery parameters, and drops those that pgregent sets itself.
// Invalid parameters are returned in refused.
func (s *Server) serverParameters(settings postgres.Settings) (parameters, recovery map[string]string,
	refused []rejectedItem) {
	parameters, recovery = map[string]string{}, map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(settings.Parameters)) {
		value := settings.Parameters[name]
		name = strings.ToLower(name)
		held, isHeld := postgres.ForcedParameter(name)
		switch {
		case isHeld && value == held.Value: // the command line sets the same value
		case isHeld:
			s.log.Warn("ignoring a parameter that pgregent manages", "name", name, "value", held.Value,
				"reason", held.Why)
		case !isParameterName(name):
			refused = append(refused, rejectedItem{strconv.Quote(name), "invalid parameter name"})
		case name == "listen_addresses" || name == "port" || name == "cluster_name":
			// these come from Listen and Scope
		case name == "config_file" || name == "data_directory":
			refused = append(refused, rejectedItem{name, "pgregent manages this parameter"})
		case name == "wal_keep_segments":
			if n, err := strconv.Atoi(strings.TrimSpace(value)); err == nil &&
				settings.Parameters["wal_keep_size"] == "" {
				parameters["wal_keep_size"] = strconv.Itoa(16*n) + "MB"
			}
		case isRecoveryParameter(name):
			recovery[name] = value
		default:
			parameters[name] = value
		}
	}
	for name, value := range settings.RecoveryConf {
		if name = strings.ToLower(name); isParameterName(name) {
			recovery[name] = value
		}
	}
	for _, p := range postgres.ProtectedParameters() {
		value, given := parameters[p.Name]
		if given && !p.Accept(value) {
			refused = append(refused, rejectedItem{p.Name,
				fmt.Sprintf("%s is not allowed in a managed cluster; using the default %s", strconv.Quote(value), p.Default)})
			given = false
		}
		if !given {
			value = p.Default
		}
		if p.Name == "wal_level" && strings.EqualFold(value, "hot_standby") {
			value = "replica" // the name of PostgreSQL 9.5 and before
		}
		parameters[p.Name] = value
	}
	parameters["listen_addresses"] = strings.Join(s.hosts, ",")
	parameters["port"] = strconv.Itoa(s.port)
	parameters["cluster_name"] = s.cfg.Scope
	return parameters, recovery, refused
}

// checkReplicationTimeouts returns a reason if a replication timeout is so short that it would keep disconnecting replicas.
// PostgreSQL accepts such values, and a user who writes 60 usually means seconds but gets milliseconds.
func checkReplicationTimeouts(p configItems) string {
	for _, name := range []string{"wal_sender_timeout", "wal_receiver_timeout"} {
		found := milliseconds.FindStringSubmatch(p.setting(name))
		if found == nil {
			continue
		}
		if n, err := strconv.ParseFloat(found[1], 64); err == nil && n > 0 && n < minReplicationTimeoutMillis {
			return fmt.Sprintf("%s is %s ms, which would disconnect healthy replicas; a value without a unit is in milliseconds",
				name, found[1])
		}
	}
	return ""
}

const minReplicationTimeoutMillis = 1000

var milliseconds = regexp.MustCompile(`^\s*([\d.]+)\s*(?:ms)?\s*$`)

// standbyParameters returns the parameters that must be at least as high on a standby as on its primary, in pg_control
// order.
func standbyParameters() []string {
	return []string{"max_connections", "max_worker_processes", "max_wal_senders", "max_prepared_transactions",
		"max_locks_per_transaction"}
}

// addRaisedToPending adds to pending the parameters that were raised above their configured values at start because pg_control
// required it. PostgreSQL would flag them only after the next reload.
func addRaisedToPending(pending map[string]postgres.Change, effective map[string]int,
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

// insufficientParameter describes a standby parameter that is lower than the primary's value in pg_control, or returns "". PostgreSQL
// pauses replay in that case until it is restarted.
func insufficientParameter(effective, control map[string]int) string {
	for _, name := range slices.Sorted(maps.Keys(effective)) {
		if need := control[name]; effective[name] < need {
			return fmt.Sprintf("%s is %d, and the primary has %d", name, effective[name], need)
		}
	}
	return ""
}

// isParameterName reports whether name is a syntactically valid parameter name, including custom ones. Names are
// written to postgresql.conf verbatim, so a newline could inject unvalidated parameters.
func isParameterName(name string) bool { return parameterName.MatchString(name) }

var parameterName = regexp.MustCompile(`^[a-z_][a-z0-9_.$]*$`)

// raiseToPrimary returns a copy of parameters, raised to the primary's values in control. With lower values a standby would fail
// to start or pause replay.
func raiseToPrimary(parameters map[string]string, control map[string]int) map[string]string {
	out := maps.Clone(parameters)
	for name, need := range control {
		have, err := strconv.Atoi(strings.TrimSpace(out[name]))
		if err == nil && have < need {
			out[name] = strconv.Itoa(need)
		}
	}
	return out
}
