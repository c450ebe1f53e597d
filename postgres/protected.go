package postgres

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// ProtectedParameterSpec is a parameter that standbys and pg_rewind depend on. As in Patroni, all members take it from
// the dynamic configuration and pass it on the postmaster's command line.
type ProtectedParameterSpec struct {
	Name    string
	Default string                  // see also DefaultFor
	Accept  func(value string) bool // validates a value; Default replaces an invalid one
	// FileOnly reports whether the parameter is set only in the configuration file, so that a reload changes it.
	FileOnly bool
}

// DefaultFor returns the default for a major version of PostgreSQL.
func (p ProtectedParameterSpec) DefaultFor(major int) string {
	// PostgreSQL 19 doubled its default, because the same value gives it a lock table of little more than half the size.
	if p.Name == "max_locks_per_transaction" && major >= 19 {
		return "128"
	}
	return p.Default
}

// ProtectedParameters returns the protected parameters in command line order.
func ProtectedParameters() []ProtectedParameterSpec {
	return []ProtectedParameterSpec{
		{Name: "wal_level", Default: "replica", Accept: oneOf("replica", "logical", "hot_standby")},
		{Name: "hot_standby", Default: "on", Accept: isTrue},
		{Name: "max_connections", Default: "100", Accept: intAtLeast(25)},
		{Name: "max_wal_senders", Default: "10", Accept: intAtLeast(3)},
		{Name: "max_prepared_transactions", Default: "0", Accept: intAtLeast(0)},
		{Name: "max_locks_per_transaction", Default: "64", Accept: intAtLeast(32)},
		{Name: "track_commit_timestamp", Default: "off", Accept: isBool},
		{Name: "max_replication_slots", Default: "10", Accept: intAtLeast(4)},
		{Name: "max_worker_processes", Default: "8", Accept: intAtLeast(2)},
		{Name: "wal_log_hints", Default: "on", Accept: isBool},
		{Name: "wal_keep_size", Default: "128MB", Accept: atLeast16MB, FileOnly: true},
	}
}

// ProtectedParameter looks up a protected parameter by name, ignoring case.
func ProtectedParameter(name string) (ProtectedParameterSpec, bool) {
	for _, p := range ProtectedParameters() {
		if strings.EqualFold(p.Name, name) {
			return p, true
		}
	}
	return ProtectedParameterSpec{}, false
}

// ForcedParameterSpec is a parameter that pgregent forces to one value on the postmaster's command line, where neither
// a configuration file nor ALTER SYSTEM can override it.
type ForcedParameterSpec struct {
	Name, Value string
	Since       int    // the first major version that has it
	Why         string // why the value is forced, phrased as the end of a sentence
}

// ForcedParameters returns the forced parameters in command line order.
func ForcedParameters() []ForcedParameterSpec {
	return []ForcedParameterSpec{
		{Name: "restart_after_crash", Value: "off", Since: 14,
			Why: "after an automatic restart, a primary would come back as a replica or accept writes without a lease"},
		// When a leader releases its lease, it records the end of its WAL, and only a member that has reached that
		// position may take over. With a timeout, a shutdown could finish before the standbys have all WAL, and the
		// cluster would have to either wait for this server or lose commits.
		{Name: "wal_sender_shutdown_timeout", Value: "-1", Since: 19,
			Why: "a planned shutdown must wait until the standbys have received every commit; primary_stop_timeout limits that wait"},
	}
}

func oneOf(values ...string) func(string) bool {
	return func(v string) bool { return slices.Contains(values, strings.ToLower(v)) }
}

func intAtLeast(least int) func(string) bool {
	return func(v string) bool {
		n, err := strconv.Atoi(strings.TrimSpace(v))
		return err == nil && n >= least && n <= 1<<30
	}
}

// ParseBool parses a boolean as PostgreSQL does, accepting unique prefixes.
func ParseBool(v string) (value, ok bool) {
	v = strings.ToLower(strings.TrimSpace(v))
	for word, value := range map[string]bool{"true": true, "yes": true, "on": true, "1": true, "false": false,
		"no": false, "off": false, "0": false} {
		if v == word || v != "" && v != "o" && strings.HasPrefix(word, v) {
			return value, true
		}
	}
	return false, false
}

func isBool(v string) bool { _, ok := ParseBool(v); return ok }
func isTrue(v string) bool { value, ok := ParseBool(v); return ok && value }

// atLeast16MB validates wal_keep_size, whose default unit is megabytes.
func atLeast16MB(v string) bool {
	v = strings.TrimSpace(v)
	digits := strings.TrimRight(v, "kKMGTB ")
	n, err := strconv.ParseFloat(digits, 64)
	unit := cmp.Or(strings.TrimSpace(v[len(digits):]), "MB")
	bytesPerUnit, isUnit := map[string]float64{"B": 1, "kB": 1 << 10, "MB": 1 << 20, "GB": 1 << 30, "TB": 1 << 40}[unit]
	return err == nil && isUnit && n*bytesPerUnit >= 16<<20
}
