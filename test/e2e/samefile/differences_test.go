package samefile

import "regexp"

// difference is an intentional difference from Patroni in an outcome.
type difference struct {
	row, what         string // regular expressions
	patroni, pgregent string // regular expressions for the values; "(absent)" if there is none
	why               string
}

// differences lists the intentional differences.
func differences() []difference {
	return []difference{
		{`.*`, `directory <DATA>.pgregent`, `\(absent\)`, `exists`, "the agent's own state"},
		{`.*`, `setting restart_after_crash`, `\(absent\)`, `off`,
			"the agent restarts a crashed server or fails over; an automatic restart could outlive the lease deadline"},
		{`.*`, `setting wal_retrieve_retry_interval`, `\(absent\)`, `500`,
			"PostgreSQL's default of 5 s would dominate the time that a member needs to rejoin"},
		{`.*`, `standby.signal`, `\(absent\)`, `exists`,
			"a manually started primary must come up read-only (hazard A17)"},
		{`.*`, `call \d+ gets PGPASSFILE`, `<DATA>.pgpass`, `<DATA>.pgregent/pgpass-\w+`,
			"the same lines in a separate file, because the server's file may change in the meantime"},
		{`.*`, `call \d+ gets PGREGENT_FILLS`, `\(absent\)`, `.+`,
			"identifies a script's leftover processes, which must be terminated before they write to the data directory"},
		{`.*`, `call \d+ gets PGREGENT_PLANNED`, `\(absent\)`, `true|false`, "tells a callback whether the change was requested"},
		{`.*`, `call \d+ lacks PATRONI_DEFAULTS`, `\(absent\)`, `yes`,
			"each daemon hides its own settings from scripts, and Patroni does not know this one"},
		{`standby cluster`, `call 1`, `(.*connstring=)(user=.*)`, `.*connstring=dbname=postgres user=.*`,
			"the database is specified as for any other server"},
		{`post_init that fails|backup that fails`, `status`, `ended`, `uninitialized stopped <nil>`,
			"the node keeps running, reports the cause, and joins if another member bootstraps the cluster"},
		{`own methods there`, `call 1.*`, `\(absent\)`, `.*`,
			"the methods of standby_cluster apply to its first member, as Patroni's manual says; Patroni applies them to all members"},
		{`with data`, `directory <DATA>.old`, `\(absent\)`, `exists`, "a replica's old data is preserved until its next reinitialization"},
		{`standby cluster.*`, `setting primary_conninfo`,
			`.* application_name=pg1 gssencmode=prefer channel_binding=prefer`,
			`.* application_name=pg1 .*( target_session_attrs=read-write)? application_name=<SCOPE>/pg1`,
			"the remote cluster may have a member with that name; of several hosts, the one that accepts writes is followed"},
		{`backup with its WAL`, `call 3`, `.*"on_stop" "primary".*`, `.*"on_stop" "demoted".*`,
			"callbacks receive the member's new role; a script that received primary would keep the virtual IP"},
		{`failover slots`, `slot changes`, `.* failover false`, `.* failover true`,
			"from PostgreSQL 17 on, the server synchronizes the slot itself, without the restart that copying it requires"},
		{`failover slots`, `setting sync_replication_slots`, `\(absent\)`, `on`, "as above"},
		{`.*`, `slot pgregent_archive`, `\(absent\)`, `physical .*`,
			"a replica retains the WAL that the leader has not archived yet (hazard B12)"},
		{`new`, `slot made_by_hand`, `\(absent\)`, `physical .*`,
			"a primary drops a slot only after it was unused for member_slots_ttl, because its consumer may return"},
	}
}

// nondeterministic lists the differences in which Patroni's own behavior is nondeterministic.
func nondeterministic() []difference {
	return []difference{
		{`handover`, `call 3`, `.*"on_stop" "primary".*`, `.*"on_stop" "demoted".*`,
			"Patroni also reports demoted if it released the leader key before the postmaster exited"},
	}
}

func (tab *table) intended(row, what, fromPatroni, fromPgregent string) bool {
	for i, d := range append(differences(), nondeterministic()...) {
		if fullMatch(d.row, row) && fullMatch(d.what, what) && fullMatch(d.patroni, fromPatroni) && fullMatch(d.pgregent, fromPgregent) {
			tab.mu.Lock()
			tab.used[i] = true
			tab.mu.Unlock()
			return true
		}
	}
	return false
}

// fullMatch reports whether the whole text matches.
func fullMatch(expression, text string) bool {
	return regexp.MustCompile(`(?s)^(?:` + expression + `)$`).MatchString(text)
}
