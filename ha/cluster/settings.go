package cluster

import "slices"

// Type is the value type of a setting in the dynamic configuration.
type Type string

// Setting types.
const (
	TypeSeconds    Type = "seconds"  // an integer without a unit
	TypeBytes      Type = "bytes"    // an integer without a unit
	TypeNumber     Type = "number"   // an integer
	TypeDuration   Type = "duration" // seconds, or a number with a PostgreSQL unit
	TypeBool       Type = "bool"     // on, true, yes, 1 or their opposites, ignoring case
	TypeSync       Type = "bool or quorum"
	TypeText       Type = "text"
	TypeMapping    Type = "mapping"    // a mapping with arbitrary values
	TypeParameters Type = "parameters" // a mapping of PostgreSQL parameters to scalars
	TypeList       Type = "list"       // a list of strings
	TypeMappings   Type = "list of mappings"
	TypeMethods    Type = "text or list"
)

// Setting describes one key of the dynamic configuration. The parser, the REST API, the command-line tools and the
// reference documentation share these descriptions.
type Setting struct {
	Name    string // dot-separated path
	Type    Type
	Default string
	Refused bool // if the key is set, no member acquires the lease; see Dynamic.Unsupported
	Text    string
}

// Settings returns the keys that ParseDynamic reads, in documentation order. Each takes effect on every member as soon
// as the `config` key is written.
func Settings() []Setting {
	return []Setting{
		{"ttl", TypeSeconds, "30", false, "How long the lease of a leader that is silent lasts. From 3 on; below 7 the store's own elections must be over in 300 ms. A cluster that pgregent creates begins with 8."},
		{"loop_wait", TypeSeconds, "10", false, "How often a member looks when nothing happens. A cluster that pgregent creates begins with 2."},
		{"retry_timeout", TypeSeconds, "10", false,
			"How long the store may be silent before it counts as lost. loop_wait + 2 * retry_timeout fits into ttl, or is made to fit. A cluster that pgregent creates begins with 3."},
		{"maximum_lag_on_failover", TypeBytes, "1048576", false,
			"A replica that is further behind is not promoted, unless a request names it."},
		{"maximum_lag_on_syncnode", TypeBytes, "-1", false,
			"A standby that is further behind the best one does not become synchronous; -1: any does."},
		{"max_timelines_history", TypeNumber, "0", false,
			"How many changes of timeline the key history keeps; 0: all."},
		{"primary_start_timeout", TypeSeconds, "300", false,
			"How long a leader's PostgreSQL may be down, or take to start, before another member is preferred; 0: at once. Also master_start_timeout. pre_promote has to end within it."},
		{"primary_stop_timeout", TypeSeconds, "0", false,
			"How long a planned stop of the primary may take before it is forced; 0: 30. Also master_stop_timeout."},
		{"failsafe_mode", TypeBool, "off", false,
			"A leader that loses the store goes on while enough members promise that they follow. A cluster that pgregent creates begins with on."},
		{"early_failover", TypeBool, "on", false,
			"Where commits wait for standbys, a leader whose machine is lost is replaced at once, and not only when its lease has run out. Off: it is waited for, so that nobody reads old data there meanwhile."},
		{"check_timeline", TypeBool, "off", false,
			"Accepted: timelines are always compared, by the identity of each promotion."},
		{"pause", TypeBool, "off", false, "Nothing is promoted, fenced or started without a request that names the member."},
		{"member_slots_ttl", TypeDuration, "30min", false,
			"How long the slot of a member that is away is kept; 0: not at all."},
		{"postgresql", TypeMapping, "", false, "What PostgreSQL is given on every member. Where a member's own file says something else, the file wins."},
		{"postgresql.parameters", TypeParameters, "", false,
			"Parameters of PostgreSQL. Also parameters_primary, parameters_replica, parameters_standby_leader: for one role."},
		{"postgresql.pg_hba", TypeList, "", false, "The lines of pg_hba.conf. Also pg_hba_primary and so on."},
		{"postgresql.pg_ident", TypeList, "", false, "The lines of pg_ident.conf. Also pg_ident_primary and so on."},
		{"postgresql.recovery_conf", TypeParameters, "", false,
			"Parameters of a replica's recovery, such as restore_command."},
		{"postgresql.use_slots", TypeBool, "on", false, "Each member has a replication slot."},
		{"postgresql.use_pg_rewind", TypeBool, "off", false,
			"A member that has left the leader's history is rewound, where that is possible, and not copied anew."},
		{"postgresql.callbacks", TypeMapping, "", false, "Command lines by action, as in the local file."},
		{"postgresql.pre_promote", TypeText, "", false, "As in the local file."},
		{"postgresql.before_stop", TypeText, "", false, "As in the local file."},
		{"postgresql.create_replica_methods", TypeMethods, "basebackup", false,
			"How replicas get their data, in the order in which it is tried: basebackup, pgbackrest, or names of sections with a command. See the local file."},
		{"synchronous_mode", TypeSync, "off", false,
			"A commit is acknowledged when standbys have it, so that a failover loses none: on, the synchronous standbys all have it, and any of them is promoted; quorum, so many of all standbys that an election finds one of them."},
		{"synchronous_mode_strict", TypeBool, "off", false,
			"Commits wait when no standby is left; otherwise they go on without one."},
		{"synchronous_node_count", TypeNumber, "1", false, "How many standbys must have a commit."},
		{"standby_cluster", TypeMapping, "", false, "This cluster follows another one: its leader is a replica of a server outside, and the members are replicas of the leader. It takes effect when host, port or restore_command is there: a running primary is stopped in order and follows; when it goes, the leader is promoted."},
		{"standby_cluster.host", TypeText, "", false, "Where the other cluster is reached: an address, or several with commas, of which the one is followed that takes writes. Without it WAL comes through restore_command alone."},
		{"standby_cluster.port", TypeNumber, "5432", false, "Its port."},
		{"standby_cluster.primary_slot_name", TypeText, "", false, "A replication slot that exists there, for the leader here."},
		{"standby_cluster.restore_command", TypeText, "", false, "How members fetch WAL from the other cluster's archive, in the place of their own restore_command."},
		{"standby_cluster.archive_cleanup_command", TypeText, "", false, "The same for archive_cleanup_command."},
		{"standby_cluster.recovery_min_apply_delay", TypeDuration, "", false, "The leader applies changes so much later. The other members get them when it has them, and delay nothing more."},
		{"standby_cluster.create_replica_methods", TypeMethods, "basebackup", false, "How the leader is made, as postgresql.create_replica_methods says of replicas."},
		{"slots", TypeMapping, "", false,
			"Replication slots that are there whether anybody uses them or not, and survive a failover, by name: {type: physical} or {type: logical, database: ..., plugin: ...}. Also permanent_slots, permanent_replication_slots."},
		{"ignore_slots", TypeMappings, "", false,
			"Slots that are left alone: those that have the name, type, database and plugin that an entry gives. Others that nobody asks for are dropped, on a primary after they went unused for member_slots_ttl."},
		{"citus", TypeMapping, "", true, "Citus."},
	}
}

// settingTypes maps each typed key to its type. It covers Settings, their aliases and per-role variants, and Patroni
// settings that pgregent ignores.
var settingTypes = func() map[string]Type {
	m := map[string]Type{
		"master_start_timeout": TypeSeconds, "master_stop_timeout": TypeSeconds, "primary_race_backoff": TypeSeconds,
		"permanent_slots": TypeMapping, "permanent_replication_slots": TypeMapping,
		"postgresql.create_replica_method": TypeMethods, "postgresql.pg_ctl_timeout": TypeSeconds,
		"postgresql.remove_data_directory_on_rewind_failure":     TypeBool,
		"postgresql.remove_data_directory_on_diverged_timelines": TypeBool,
	}
	for _, s := range Settings() {
		m[s.Name] = s.Type
	}
	for _, role := range []string{RolePrimary, RoleReplica, RoleStandbyLeader} {
		for _, name := range []string{"postgresql.parameters", "postgresql.pg_hba", "postgresql.pg_ident"} {
			m[name+"_"+role] = m[name]
		}
	}
	return m
}()

// isPatroniOnly reports whether name is a key under postgresql that Patroni reads from the dynamic configuration and
// that has no entry in settingTypes.
func isPatroniOnly(name string) bool {
	return slices.Contains([]string{"basebackup", "rewind", "bin_name", "bin_dir", "config_base_name", "custom_conf",
		"database", "krbsrvname",
		"use_unix_socket", "use_unix_socket_repl"}, name)
}

// isLocalOnly reports whether a key, at the top level or under postgresql, is valid only in a member's local
// configuration file.
func isLocalOnly(parent, name string) bool {
	if parent == "postgresql" {
		return slices.Contains([]string{"listen", "connect_address", "proxy_address", "config_dir", "data_dir",
			"pgpass", "authentication"}, name)
	}
	return parent == "" && slices.Contains([]string{"scope", "name", "namespace", "log", "ctl", "restapi", "tags",
		"watchdog", "bootstrap", "etcd", "etcd3",
		"consul", "zookeeper", "exhibitor", "kubernetes", "raft", "fence", "pgregent"}, name)
}
