package fencerules_test

import "testing"

// If a killed agent does not return in time, the primary is shut down gracefully and the lease is released.
func TestAgentLoss(t *testing.T) {
	const served = held + "served 1s; start primary 1; marked; "
	check(t, []row{
		{"agent does not return", served + "at 2s; deserted; at 20s",
			"3s prove; 3s signal fast; 3s event exit; 3s event empty; 3s closed; 3s release 1: empty; 3s event fenced"},
		{"agent returns", served + "at 2s; deserted; at 2.9s; served 1s; at 8s; extend 1 until 20s; at 10s", ""},
		{"agent is killed again", served + "at 2s; deserted; at 2.9s; served 1s; deserted; at 3.5s; at 4s",
			"3.9s prove; 3.9s signal fast; 3.9s event exit; 3.9s event empty; 3.9s closed; 3.9s release 1: empty; 3.9s event fenced"},
		{"agent disconnected cleanly", served + "at 2s; at 8s", ""},
		{"no other candidate", served + "at 2s; alone; extend 1 until 20s; deserted; at 3.5s; served 1s; deserted; at 18.9s", ""},
		{"another candidate appears", served + "at 2s; alone; extend 1 until 20s; others; extend 1 until 20s; deserted; at 4s",
			"3s prove; 3s signal fast; 3s event exit; 3s event empty; 3s closed; 3s release 1: empty; 3s event fenced"},
		{"zero grace waits for the deadline", held + "served 0s; start primary 1; marked; at 2s; deserted; at 8s", ""},
		{"shutdown is proved before the server exits", served + "deaf; at 2s; deserted; at 3.2s; proved; at 4s",
			"3s prove; 3s signal fast; 3.2s closed; 3.2s release 1: shutdown; 3.2s event fenced"},
		{"shutdown times out", served + "deaf; at 2s; deserted; at 20s",
			"3s prove; 3s signal fast; 9s signal fast; 10s signal immediate; 10.2s kill; 10.2s event exit; 10.2s event empty; 10.2s closed; 10.2s release 1: empty; 10.2s event fenced"},
		{"the deadline comes first", served + "at 8.5s; deserted; at 20s",
			"9s signal fast; 9s event exit; 9s event empty; 9.5s closed; 9.5s release 1: empty; 9.5s event fenced"},
		{"the deadline closes the epoch", held + "served 3s; start primary 1; deaf; at 8.5s; deserted; at 20s",
			"9s signal fast; 10s signal immediate; 10.2s kill; 10.2s event exit; 10.2s event empty; 10.2s closed; 10.2s release 1: empty; 10.2s event fenced"},
		{"the deadline closes the epoch after the server exited", held + "served 3s; start primary 1; at 8.5s; deserted; at 20s",
			"9s signal fast; 9s event exit; 9s event empty; 10s closed; 10s release 1: empty; 10s event fenced"},
		{"sessions can exit before fencing starts", served + "sessions 600; at 2s; deserted; at 20s",
			"3s prove; 3s signal fast; 3s event exit; 3s event empty; 3s closed; 3s release 1: empty; 3s event fenced"},
		{"too many sessions", served + "sessions 601; at 2s; deserted; at 20s",
			"9.5s kill; 9.5s event exit; 9.5s event empty; 9.5s closed; 9.5s release 1: empty; 9.5s event fenced"},
		{"a returning agent is notified", served + "deaf; at 2s; deserted; at 3.2s; served 1s; proved",
			"3s prove; 3s signal fast; 3.2s closed; 3.2s event fenced"},
		{"agent killed during a demotion", served + "deaf; at 2s; retire 1; deserted; at 2.5s; proved; at 20s",
			"2s prove; 2s signal fast; 2.5s closed; 2.5s release 1: shutdown; 2.5s answer retire: shutdown"},
		{"a primary that has crashed", served + "crash; at 2s; deserted; at 20s",
			"0s event exit; 0s event empty; 3s closed; 3s release 1: empty; 3s event fenced"},
		{"a replica whose node holds the lease", "start replica; " + held + "served 1s; deserted; at 20s",
			"1s closed; 1s release 1: empty; 1s event fenced"},
		{"a replica", "served 1s; start replica; at 2s; deserted; at 20s", ""},
		{"an epoch that is closed", served + "close 1; deserted; at 20s",
			"0s kill; 0s event exit; 0s event empty; 0s closed; 0s answer close: empty"},
		{"paused cluster", "open 1 until 25h; served 1s; start primary 1; marked; at 2s; deserted; at 20s", ""},
	}, "signal", "kill", "prove", "closed", "answer", "release", "event", "refused")
}
