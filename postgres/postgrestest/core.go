package postgrestest

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// testPrimaryStatus checks Observe and Command on the way from an empty directory to a running primary.
func testPrimaryStatus(t *testing.T, h Harness) {
	n := newNode(t, h, "a")
	st := n.ctl.Observe(n.callContext())
	if st.Data != postgres.DataEmpty || st.Responding || !errors.Is(st.Err, postgres.ErrNotRunning) {
		t.Errorf("before initdb: %+v", st)
	}
	if _, err := n.ctl.Command(n.callContext(), postgres.RolePrimary); err == nil {
		t.Error("Command without a cluster returned no error")
	}
	n.initdb()
	st = n.ctl.Observe(n.callContext())
	if st.Data != postgres.DataReady || st.Responding || st.Control.State != postgres.ControlShutDown ||
		st.Control.SystemID == "" {
		t.Errorf("after initdb: %+v", st)
	}
	n.startAndWait(postgres.RolePrimary, postgres.Upstream{})
	if n.hasFile("standby.signal") {
		t.Error("standby.signal exists after a start as a primary")
	}
	n.prepareCluster()
	checkPrimaryStatus(t, n)
	n.must("checkpoint", n.ctl.Checkpoint(n.callContext()))
	n.must("promote a primary", n.ctl.Promote(n.callContext(), "", 0))
}

// checkPrimaryStatus checks the status of a running primary on timeline 1.
func checkPrimaryStatus(t *testing.T, n *node) {
	t.Helper()
	st := n.ctl.Observe(n.callContext())
	if !st.Responding || st.Role != postgres.RolePrimary || st.Timeline != 1 || st.Current == 0 || st.Err != nil {
		t.Errorf("status of a primary: %+v", st)
	}
	if st.SystemID == "" || st.SystemID != st.Control.SystemID || st.Version < 140000 ||
		time.Since(st.PostmasterStart) > time.Hour {
		t.Errorf("status of a primary: %+v", st)
	}
	if st.Control.PostmasterPIDNow != n.srv.PID() || st.Control.State != postgres.ControlInProduction {
		t.Errorf("pg_control of a primary: %+v, postmaster %d", st.Control, n.srv.PID())
	}
	if len(st.PendingRestart) != 0 {
		t.Errorf("a newly started server has a pending restart: %v", st.PendingRestart)
	}
}

// checkReplicaStatus checks the status of the primary a and of its only replica b, both on timeline 1.
func checkReplicaStatus(t *testing.T, a, b *node) {
	t.Helper()
	st := b.waitStreaming(a)
	if st.Role != postgres.RoleReplica || st.Timeline != 1 || st.FollowsHost != a.setup.Host ||
		st.FollowsPort != a.setup.Port {
		t.Errorf("status of a replica: %+v", st)
	}
	sender := a.waitFor("reporting the replica", func(st postgres.Status) bool {
		return len(st.Walsenders) == 1 && st.Walsenders[0].State == "streaming" && st.Walsenders[0].Flushed != 0
	})
	if w := sender.Walsenders[0]; w.ApplicationName != "b" || w.User != "replicator" || w.Flushed == 0 ||
		w.ClientAddr != "127.0.0.1" {
		t.Errorf("the primary reports the replica as %+v", w)
	}
}

// testFollowNewLeader checks that after a promotion that skips timelines, a reload makes the other replica follow the
// new leader, and that Configure can keep and remove its upstream.
func testFollowNewLeader(t *testing.T, h Harness) {
	a := newPrimary(t, h, "a")
	b := newReplica(t, h, "b", a)
	checkReplicaStatus(t, a, b)
	c := newReplica(t, h, "c", a)
	b.createSlots("c", "a")
	a.queryValue("CREATE TABLE t AS SELECT 1 AS i")
	a.stop()
	end := b.waitFor("caught up", func(st postgres.Status) bool { return st.Responding && !st.Streaming })
	if end.Timeline != 1 {
		t.Errorf("a replica that lost its upstream is on timeline %d", end.Timeline)
	}
	begin := time.Now()
	b.must("promote", b.ctl.Promote(b.callContext(), "2-b/s", 4))
	t.Logf("promoted in %v", time.Since(begin))
	b.queryValue("INSERT INTO t VALUES (2)")
	st := b.ctl.Observe(b.callContext())
	if st.Role != postgres.RolePrimary || st.Timeline != 4 || st.History.Tip != 4 || len(st.History.Switches) != 1 {
		t.Errorf("after the promotion: %+v", st)
	}
	if id := st.History.PromotionID(4); id != "2-b/s" {
		t.Errorf("the history attributes the new timeline to the promotion %q", id)
	}
	pid := c.srv.PID()
	begin = time.Now()
	done, err := c.ctl.Configure(c.callContext(), c.settings(), postgres.RoleReplica, b.asUpstreamOf(c))
	c.must("configure", err)
	if !done.Changed || len(done.Rejected) > 0 {
		t.Errorf("following another leader: %+v", done)
	}
	c.waitStreaming(b)
	t.Logf("follows the new leader after %v", time.Since(begin))
	c.waitReplayed(b)
	if got := c.queryValue("SELECT count(*) FROM t"); got != "2" || c.srv.PID() != pid {
		t.Errorf("the follower has %s rows", got)
	}
	if done, err := c.ctl.Configure(c.callContext(), c.settings(), postgres.RoleReplica, b.asUpstreamOf(c)); done.Changed ||
		err != nil {
		t.Errorf("applying the same configuration again: %+v, %v", done, err)
	}
	if info, err := a.ctl.Identify(a.callContext(), c.asSource()); err != nil || !info.Replica || info.Position.Timeline != 4 ||
		len(info.History.Switches) != 1 {
		t.Errorf("a replica identifies as %+v, %v", info, err)
	}
	follower := c.ctl.Observe(c.callContext())
	if follower.Timeline != 4 || follower.History.Tip != 4 {
		t.Errorf("the follower is on timeline %d, history %+v", follower.Timeline, follower.History)
	}
	_, err = c.ctl.Configure(c.callContext(), c.settings(), postgres.RoleReplica, postgres.Upstream{Keep: true})
	c.must("keep the upstream", err)
	c.stop()
	c.startAndWait(postgres.RoleReplica, postgres.Upstream{Keep: true})
	c.waitStreaming(b)
	_, err = c.ctl.Configure(c.callContext(), c.settings(), postgres.RoleReplica, postgres.Upstream{})
	c.must("remove the upstream", err)
	c.waitFor("disconnected on timeline 4", func(st postgres.Status) bool {
		return st.Responding && !st.Streaming && st.FollowsHost == "" && st.Timeline == 4
	})
	c.stop()
	if _, err := c.ctl.Command(c.callContext(), postgres.RolePrimary); !errors.Is(err, postgres.ErrDataDir) {
		t.Errorf("Command accepted a replica's directory as a primary without a promotion: %v", err)
	}
	// The old primary shut down cleanly and the new one has all its WAL, so it rejoins without a rewind.
	if end, err := a.ctl.WALEnd(a.callContext()); err != nil || end != st.History.BranchPoint(4) {
		t.Errorf("WALEnd of the old primary is %v, %v; the new timeline begins at %v", end, err, st.History.BranchPoint(4))
	}
	a.startAndWait(postgres.RoleReplica, b.asUpstreamOf(a))
	a.waitStreaming(b)
}

// newDivergedCluster creates a cluster whose old primary a was killed with a row that the new primary b lacks. end is
// a's flush position.
func newDivergedCluster(t *testing.T, h Harness) (a, b *node, end wal.LSN) {
	t.Helper()
	a = newPrimary(t, h, "a")
	a.queryValue("CREATE TABLE t AS SELECT generate_series(1, 10000) AS i")
	b = newReplica(t, h, "b", a)
	b.waitReplayed(a)
	b.stop()
	a.queryValue("INSERT INTO t VALUES (-1)")
	end = a.ctl.Observe(a.callContext()).Current
	a.srv.Kill()
	// The guard keeps standby.signal in the data directory while a primary runs, so that a manual start after a crash
	// cannot create a second primary (hazard A17). Do the same here.
	if err := os.WriteFile(filepath.Join(a.setup.DataDir, "standby.signal"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	b.startAndWait(postgres.RoleReplica, postgres.Upstream{})
	b.must("promote", b.ctl.Promote(b.callContext(), "", 0))
	b.queryValue("INSERT INTO t VALUES (-2)")
	// pg_rewind reads the timeline from pg_control, which shows the promotion only after a checkpoint (hazard B11).
	b.must("checkpoint", b.ctl.Checkpoint(b.callContext()))
	b.createSlots("a")
	return a, b, end
}

// testCrashDivergence checks that WALEnd and Identify reveal that a killed primary has diverged from its successor.
func testCrashDivergence(t *testing.T, h Harness) {
	a, b, flushed := newDivergedCluster(t, h)
	// The server may have written a few more records before it was killed.
	if _, end := findFork(a, b); end.Timeline != 1 || end.LSN < flushed || end.LSN > flushed+1<<16 {
		t.Errorf("the WAL of the killed primary ends at %v, it had flushed %v", end, flushed)
	}
}

// findFork returns where the WAL of a, the primary that newDivergedCluster has killed, leaves the history of b, and
// where it ends.
func findFork(a, b *node) (fork, end wal.Position) {
	t := a.t
	t.Helper()
	end, err := a.ctl.WALEnd(a.callContext())
	a.must("end of WAL", err)
	info, err := a.ctl.Identify(a.callContext(), b.asSource())
	a.must("identify", err)
	st := b.ctl.Observe(b.callContext())
	if info.SystemID != st.SystemID || info.Position.Timeline != 2 || info.Replica ||
		info.Position.LSN < st.Current-1<<20 || len(info.History.Switches) != 1 {
		t.Fatalf("the new leader identifies as %+v, its status is %+v", info, st)
	}
	fork = wal.Position{Timeline: 1, LSN: info.History.Switches[0].LSN}
	if fork.LSN >= end.LSN {
		t.Fatalf("no divergence: fork %X, end %X", uint64(fork.LSN), uint64(end.LSN))
	}
	return fork, end
}
