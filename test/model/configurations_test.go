package model_test

// A configuration is a model with values for its parameters.
type configuration struct {
	name    string
	file    string
	defines []string
	short   bool // it is also checked without PROVE=full
	needs   []need
}

// A need is a rule or assumption, and the invariant that is violated without it.
type need struct{ rule, invariant string }

var configurations = []configuration{
	{name: "lease", file: "lease.pml", short: true, needs: []need{
		{"R1_count_from_request", "I1"},
		{"R1_compare_and_swap", "I1"},
		{"R2_read_after_rejection", "L4"},
		{"R3_unknown_outcome", "I1"},
		{"R4b_wait", "I1"},
		{"R4b_restart_wait", "I1"},
		{"R4b_pause_never_expires", "I1"},
		{"R4c_compare_nonce", "I1"},
		{"R7_guard", "I1"},
		{"R8_close_before_release", "I13"},
		{"R10_lower_ttl_first", "I1"},
		{"R10_end_pause_first", "I1"},
		{"assume_clock_rate", "I1"},
		{"assume_operator_is_right", "I1"},
	}},
	{name: "mixed", file: "mixed.pml", needs: []need{
		{"R1_renew_session", "G2"},
		{"R1_leader_unchanged", "G4"},
		{"R5_compare_session", "G4"},
		{"R11_rewrite_leader", "G2"},
		{"assume_session_lasts", "G2"},
	}},
	{name: "failsafe", file: "failsafe.pml", needs: []need{
		{"R11_guard_has_list_first", "I1"},
		{"R12_majority", "I1"},
		{"R12_count_from_request", "I1"},
		{"R12_both_lists", "I1"},
		{"R13_enough_votes", "I1"},
		{"R13_no_vote_during_grant", "I1"},
		{"R13_no_vote_while_leader", "I1"},
		{"R13_vote_binds", "I1"},
		{"R13_votes_per_version", "I1"},
		{"R14_vote_delay", "I1"},
		{"R14_grant_delay", "I1"},
		{"R14_vote_window", "I1"},
		{"R14_one_round", "I1"},
		{"R14_votes_after_expiry", "I1"},
		{"R14_deadline_is_final", "I1"},
	}},
	{name: "failsafe-migration", file: "failsafe.pml", defines: []string{"MIGRATION"}, needs: []need{
		{"R12_no_patroni_consent", "G2"},
		{"R12_grant_from_unknown", "G2"},
		{"R12_no_grants_if_marked", "I1"},
		{"assume_replacement_is_seen", "G2"},
	}},
	{name: "synchronous", file: "synchronous.pml", short: true, needs: []need{
		{"R15_leave", "I5"},
		{"R15_quorum", "I5"},
		{"R15_only_sync_members", "I5"},
		{"R15_not_ahead", "I5"},
		{"R15_durable", "I5"},
		{"R15_stop_before_report", "I5"},
		{"R15_same_version", "I5"},
		{"R15_holder_closes_epoch", "I5"},
		{"R15_follow_only_holder", "I5"},
		{"R15_sync_key_unchanged", "I5"},
		{"R15_only_holder_writes", "I5"},
		{"R15_exempt_only_holder", "I5"},
		{"R15_everyone_without_key", "I5"},
		{"R15_quorums_overlap", "I5"},
		{"R15_catch_up_first", "I5"},
		{"R8_release_needs_proof", "I5"},
		{"assume_not_forced", "I5"},
	}},
	{name: "readlease", file: "readlease.pml", needs: []need{
		{"R18_count_from_request", "I28"},
		{"R18_enough_promises", "I28"},
		{"R18_refuse_after_leaving", "I28"},
		{"R18_wait_for_promise", "I28"},
		{"R18_wait_after_restart", "I28"},
		{"R18_heed_pin", "I28"},
		{"R18_enforce_before_unpin", "I28"},
		{"R18_lift_after_pin", "I28"},
		{"R18_key_change_pins", "I28"},
	}},
	{name: "emptied-plain", file: "restore.pml", defines: []string{"MODE=plain", "LOSS=emptied"}, needs: []need{
		{"R4d_wait", "I1"},
		{"R16_mark", "I1"},
		{"R17_marked_needs_everyone", "I1"},
		{"R17_mark_unconfirms", "I1"},
		{"R17_every_member", "I1"},
	}},
	{name: "noticed-plain", file: "restore.pml", defines: []string{"MODE=plain", "LOSS=noticed"}, needs: []need{
		{"R17_heed_newer_copy", "I1"},
	}},
	{name: "unnoticed-plain", file: "restore.pml", defines: []string{"MODE=plain", "LOSS=unnoticed"}, needs: []need{
		{"R17_wait", "I1"},
		{"R17_no_release", "I1"},
		{"R17_outage_unconfirms", "I1"},
		{"R17_first_read_unconfirmed", "I1"},
		{"R17_no_open_epoch", "I1"},
		{"assume_slow_restore", "I1"},
		{"assume_same_settings", "I1"},
	}},
	{name: "emptied-failsafe", file: "restore.pml", defines: []string{"MODE=failsafe", "LOSS=emptied"}},
	{name: "noticed-failsafe", file: "restore.pml", defines: []string{"MODE=failsafe", "LOSS=noticed"}},
	{name: "unnoticed-failsafe", file: "restore.pml", defines: []string{"MODE=failsafe", "LOSS=unnoticed"}, needs: []need{
		{"R17_votes", "I1"},
		{"R17_votes_after_wait", "I1"},
		{"R17_keep_granted_stamp", "I1"},
		{"assume_same_settings", "I1"},
	}},
	{name: "emptied-synchronous", file: "restore.pml", defines: []string{"MODE=synchronous", "LOSS=emptied"}, needs: []need{
		{"assume_old_holder_stopped", "I5"},
		{"assume_holder_remembers", "I5"},
	}},
	{name: "noticed-synchronous", file: "restore.pml", defines: []string{"MODE=synchronous", "LOSS=noticed"}, needs: []need{
		{"R16_write_back", "I5"},
		{"R16_stamp_covers_sync", "I5"},
	}},
	{name: "unnoticed-synchronous", file: "restore.pml", defines: []string{"MODE=synchronous", "LOSS=unnoticed"}, needs: []need{
		{"R17_no_exemption", "I5"},
		{"assume_same_settings", "I5"},
		{"assume_slow_restore", "I5"},
	}},
	{name: "unnoticed-longer", file: "restore.pml", defines: []string{"MODE=synchronous", "LOSS=unnoticed", "VERSIONS=4", "RESTARTS=0"}, needs: []need{
		{"R17_new_incarnation", "I5"},
	}},
	{name: "emptied-twice", file: "restore.pml", defines: []string{"MODE=synchronous", "LOSS=emptied", "LOSSES=2", "RESTARTS=0"}},
}
