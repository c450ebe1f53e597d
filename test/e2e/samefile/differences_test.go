package samefile

import "regexp"

// difference is an intentional difference from Patroni in an outcome.
type difference struct {
	row, what    string // regular expressions
	theirs, ours string // regular expressions for the values; "(absent)" if there is none
	why          string
}

// differences lists the intentional differences.
func differences() []difference {
	return []difference{
		{`.*`, `folder <DATA>.pgregent`, `\(absent\)`, `is there`, "what the agent itself keeps"},
		{`.*`, `setting restart_after_crash`, `\(absent\)`, `off`,
			"a server that crashed is started by the agent, or another one leads: by itself it would come back behind the deadline of the lease"},
		{`.*`, `setting wal_retrieve_retry_interval`, `\(absent\)`, `500`,
			"PostgreSQL's 5 s would be most of the time that a member needs to come back"},
		{`.*`, `standby.signal`, `\(absent\)`, `is there`,
			"so that a primary that somebody starts by hand comes up read-only (hazard A17)"},
		{`.*`, `call \d+ gets PGPASSFILE`, `<DATA>.pgpass`, `<DATA>.pgregent/pgpass-\w+`,
			"the same lines in a file of its own: that of the server may change meanwhile"},
		{`.*`, `call \d+ gets PGREGENT_FILLS`, `\(absent\)`, `.+`,
			"by which all that a script leaves behind is found and ended: it would go on writing into the data"},
		{`standby cluster`, `call 1`, `(.*connstring=)(user=.*)`, `.*connstring=dbname=postgres user=.*`,
			"the database is named as to any other server"},
		{`post_init that fails|backup that fails`, `status`, `ended`, `uninitialized stopped <nil>`,
			"the node stays, says why, and helps when another member creates the cluster"},
		{`backup that fails`, `folder <DATA>.failed`, `is there`, `\(absent\)`,
			"half a backup serves nobody, and the next try needs the space"},
		{`own methods there`, `call 1.*`, `\(absent\)`, `.*`,
			"the methods of standby_cluster are for its first member, as Patroni's manual says: Patroni gives them to all, whatever the others' files say"},
		{`with data`, `folder <DATA>.old`, `\(absent\)`, `is there`, "what a replica had is kept until its next copy"},
		{`standby cluster.*`, `setting primary_conninfo`,
			`.* application_name=pg1 gssencmode=prefer channel_binding=prefer`,
			`.* application_name=pg1 .*( target_session_attrs=read-write)? application_name=<SCOPE>/pg1`,
			"the other cluster may have a member of that name; and of several hosts the one is followed that takes writes"},
		{`backup with its WAL`, `call 3`, `.*"on_stop" "primary".*`, `.*"on_stop" "demoted".*`,
			"callbacks hear what the member is from now on: who is told primary would keep its address"},
		{`failover slots`, `slot changes`, `.* failover false`, `.* failover true`,
			"from PostgreSQL 17 on the server itself keeps the slot on the replicas, without the restart that a copy takes"},
		{`failover slots`, `setting sync_replication_slots`, `\(absent\)`, `on`, "the same"},
		{`new`, `slot made_by_hand`, `\(absent\)`, `physical .*`,
			"on a primary a slot is dropped after nobody has used it for member_slots_ttl: its consumer may just be away"},
	}
}

// nondeterministic lists the differences in which Patroni's own behavior is nondeterministic.
func nondeterministic() []difference {
	return []difference{
		{`handover`, `call 3`, `.*"on_stop" "primary".*`, `.*"on_stop" "demoted".*`,
			"Patroni says demoted, too, when it has released the leadership before the postmaster has ended"},
	}
}

func (tab *table) intended(row, what, theirs, ours string) bool {
	for i, d := range append(differences(), nondeterministic()...) {
		if fullMatch(d.row, row) && fullMatch(d.what, what) && fullMatch(d.theirs, theirs) && fullMatch(d.ours, ours) {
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
