package fencerules_test

import "testing"

// The order of effects when a server is stopped or an epoch is closed.
func TestStopAndClose(t *testing.T) {
	check(t, []row{
		{"nothing runs", "stop fast", "0s answer stop: empty"},
		{"a replica", "start replica; at 1s; stop fast",
			"1s signal fast; 1s event exit; 1s gone; 1s admitall; 1s event empty; 1s answer stop: empty"},
		{"several waiters", "start replica; deaf; at 1s; stop fast; stop immediate; stop kill",
			"1s signal fast; 1s signal immediate; 1s kill; 1s event exit; 1s gone; 1s admitall; 1s event empty; 1s answer stop: empty; 1s answer stop: empty; 1s answer stop: empty"},
		{"a stop leaves the epoch open, and its deadline closes it", held + "start primary 1; at 1s; stop fast; at 20s",
			"1s signal fast; 1s event exit; 1s gone; 1s admitall; 1s event empty; 1s answer stop: empty; 10s closed; 10s event fenced"},

		{"close without a server", held + "close 1; close 1",
			"0s closed; 0s answer close: empty; 0s answer close: empty"},
		{"retire with a replica", held + "start replica; retire 1", "0s closed; 0s answer retire: empty"},
		{"close kills the primary first", held + "start primary 1; at 1s; close 1",
			"1s kill; 1s event exit; 1s gone; 1s admitall; 1s event empty; 1s closed; 1s answer close: empty"},
		{"retire uses a fast shutdown", held + "start primary 1; at 1s; retire 1",
			"1s signal fast; 1s event exit; 1s gone; 1s admitall; 1s event empty; 1s closed; 1s answer retire: empty"},
		{"a primary without an epoch", held + "start replica; close 1; at 1s; found; open 2 until 10s; at 2s; retire 2",
			"0s closed; 0s answer close: empty; 2s signal fast; 2s event exit; 2s gone; 2s admitall; 2s event empty; 2s closed; 2s answer retire: empty"},
		{"the epoch closes only after the last process exits", held + "start primary 1; deaf; at 20s",
			"9s signal fast; 10s signal immediate; 10.2s kill; 10.2s event exit; 10.2s gone; 10.2s admitall; 10.2s event empty; 10.2s closed; 10.2s event fenced"},
	}, "signal", "kill", "event", "gone", "admitall", "closed", "answer", "refused")
}

// ProofShutdown (hazard A19): a server that was seen in production need not exit before its epoch closes.
func TestProof(t *testing.T) {
	check(t, []row{
		{"before the postmaster exits", held + "start primary 1; marked; deaf; at 1s; retire 1; at 1.1s; proved; at 2s; retire 1; stop fast",
			"1s prove; 1s signal fast; 1.1s closed; 1.1s answer retire: shutdown; 1.1s admitall; 2s answer retire: shutdown; 2s signal fast"},
		{"remaining processes get 30 seconds", held + "start primary 1; marked; deaf; at 1s; retire 1; proved; at 40s",
			"1s prove; 1s signal fast; 1s closed; 1s answer retire: shutdown; 1s admitall; 31s signal immediate; 31.2s kill; 31.2s admitall"},
		{"no proof before the server was in production", held + "start primary 1; deaf; retire 1", "0s signal fast"},
		{"no proof for an adopted server", "adopt primary; " + held + "marked; deaf; retire 1", "0s signal fast"},
		{"a kill request waits for the exit", held + "start primary 1; marked; deaf; retire 1; hung; close 1; proved",
			"0s prove; 0s signal fast; 0s kill; 0s closed; 0s answer retire: shutdown; 0s admitall"},
		{"an exited server needs no proof", held + "start primary 1; marked; retire 1; proved",
			"0s prove; 0s signal fast; 0s admitall; 0s closed; 0s answer retire: empty"},
		{"the next epoch can open after the proof",
			held + "start primary 1; marked; deaf; retire 1; proved; open 2 until 20s; start primary 2",
			"0s prove; 0s signal fast; 0s closed; 0s answer retire: shutdown; 0s admitall; 0s refused: a postmaster or one of its child processes is still running"},
	}, "signal", "kill", "prove", "closed", "answer", "admitall", "refused")
}

// Orphans are killed, and the server does not count as gone until they have exited (hazard A4).
func TestOrphans(t *testing.T) {
	check(t, []row{
		{"a crash", held + "start primary 1; sessions 2; at 1s; crash", "1s event exit; 1s kill; 1s event empty"},
		{"a stop waits for orphans", held + "start primary 1; deaf; hung; sessions 2; at 1s; stop fast; crash; sessions 0",
			"1s signal fast; 1s event exit; 1s kill; 1s event empty; 1s answer stop: empty"},
		{"no start while orphans remain", held + "start primary 1; hung; sessions 2; at 1s; crash; start primary 1",
			"1s event exit; 1s kill; 1s refused: a postmaster or one of its child processes is still running"},
		{"the epoch stays open while orphans remain", held + "start primary 1; hung; sessions 2; at 1s; crash; close 1; sessions 0",
			"1s event exit; 1s kill; 1s kill; 1s event empty; 1s answer close: empty"},
	}, "event", "kill", "signal", "answer", "refused")
}

// A stopped data directory contains standby.signal, but a starting primary must not find it (hazard A17).
func TestMark(t *testing.T) {
	check(t, []row{
		{"after a start as primary", held + "start primary 1", "0s mark"},
		{"after a promotion", held + "start replica; promote 1", "0s mark"},
		{"not for a replica whose node acquires the lease", "start replica; " + held, ""},
		{"after a promotion that bypassed the guard", "start replica; found", "0s mark"},
		{"one at a time", held + "start replica; promote 1; promote 1; marked; promote 1", "0s mark; 0s mark"},
		{"nothing starts before it is written", held +
			"start primary 1; crash; start primary 1; marked; start primary 1",
			"0s mark; 0s refused: a postmaster or one of its child processes is still running: standby.signal is still being written after the previous server exited; try again; 0s mark"},
	}, "mark", "refused")
}

// A forward jump of the wall clock may reveal an undetected VM pause (hazard A3). It is subtracted from the deadline
// and from renewals sent before the jump, but not from later ones. Backward jumps, small jumps and jumps in a paused
// cluster are ignored.
func TestJump(t *testing.T) {
	check(t, []row{
		{"forward", held + "start primary 1; jump 3s; at 20s", "0s event jump; 6s signal fast"},
		{"backwards", held + "start primary 1; jump -1h; at 20s", "9s signal fast"},
		{"at the threshold", held + "start primary 1; jump 100ms; at 20s", "0s event jump; 8.9s signal fast"},
		{"below the threshold", held + "start primary 1; jump 99ms; at 20s", "9s signal fast"},
		{"renewal in flight", held + "start primary 1; at 3s; jump 4s; extend 1 until 12s sent 2s; at 20s",
			"3s event jump; 7s signal fast"},
		{"renewal sent after the jump", held + "start primary 1; at 3s; jump 4s; extend 1 until 13s sent 3s; at 20s",
			"3s event jump; 12s signal fast"},
		{"renewal without a send time", held + "start primary 1; at 3s; jump 4s; extend 1 until 12s; at 20s",
			"3s event jump; 11s signal fast"},
		{"lease acquired before the jump", "at 3s; jump 4s; open 1 until 12s sent 2s; start primary 1; at 20s",
			"7s signal fast"},
		{"paused cluster", "open 1 until 100h; start primary 1; jump 1h; extend 1 until 100h sent 0s; at 20s", ""},
		{"resumed with a renewal sent before the jump",
			"open 1 until 100h; start primary 1; at 3s; jump 4s; extend 1 until 12s sent 2s; at 20s", "7s signal fast"},
	}, "event jump", "signal")
}
