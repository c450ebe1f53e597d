package postgrestest

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/pgregent/pgregent/postgres"
)

// testRewindDiverged checks that a killed primary's diverged WAL is found, preserved and rewound.
func testRewindDiverged(t *testing.T, h Harness) {
	a, b, flushed := newDivergedCluster(t, h)
	fork, end := findFork(a, b)
	if end.Timeline != 1 || end.LSN != flushed {
		t.Errorf("the WAL of the killed primary ends at %+v, it had flushed %X", end, uint64(flushed))
	}
	loss, err := a.caps.Rewind.PreserveDivergedWAL(a.callContext(), fork, end)
	a.must("preserve WAL", err)
	checkDivergedWAL(t, a, loss, uint64(end.LSN-fork.LSN))
	again, err := a.caps.Rewind.PreserveDivergedWAL(a.callContext(), fork, end)
	if err != nil || again.SavedTo != loss.SavedTo {
		t.Errorf("preserving the same WAL again: %+v, %v", again, err)
	}
	if none, err := a.caps.Rewind.PreserveDivergedWAL(a.callContext(), fork, fork); err != nil || none.SavedTo != "" || none.Bytes != 0 {
		t.Errorf("preserving no WAL: %+v, %v", none, err)
	}
	a.must("rewind", a.caps.Rewind.Rewind(a.callContext(), b.asSource(), nil))
	if !a.hasFile("standby.signal") {
		t.Error("a rewound directory has no standby.signal")
	}
	if _, err := a.ctl.Configure(a.callContext(), a.settings(), postgres.RoleReplica, b.asUpstreamOf(a)); err != nil {
		t.Fatal(err)
	}
	if _, err := a.ctl.Command(a.callContext(), postgres.RolePrimary); !errors.Is(err, postgres.ErrDataDir) {
		t.Errorf("Command accepted a replica's directory as a primary without a promotion: %v", err)
	}
	a.startAndWait(postgres.RoleReplica, b.asUpstreamOf(a))
	a.waitStreaming(b)
	a.waitReplayed(b)
	if got := a.queryValue("SELECT string_agg(i::text, ',' ORDER BY i) FROM t WHERE i < 0"); got != "-2" {
		t.Errorf("after the rewind the rows are %s, want only -2", got)
	}
}

// checkDivergedWAL checks the preserved WAL and its report.
func checkDivergedWAL(t *testing.T, n *node, loss postgres.DivergedWAL, bytes uint64) {
	t.Helper()
	if loss.Bytes != bytes || len(loss.Segments) == 0 || loss.SavedTo == "" {
		t.Fatalf("the loss is %+v, want %d bytes", loss, bytes)
	}
	for _, name := range loss.Segments {
		was, err1 := os.ReadFile(filepath.Join(n.setup.DataDir, "pg_wal", name))
		is, err2 := os.ReadFile(filepath.Join(loss.SavedTo, name))
		if err := errors.Join(err1, err2); err != nil || string(was) != string(is) {
			t.Errorf("%s was not saved: %v", name, err)
		}
	}
	data, err := os.ReadFile(filepath.Join(loss.SavedTo, "report.json"))
	if err != nil || !json.Valid(data) {
		t.Errorf("the report: %v\n%s", err, data)
	}
}

// testRewindInterrupted checks that an interrupted rewind never leaves a directory that could be started by mistake
// (hazard D5).
func testRewindInterrupted(t *testing.T, h Harness) {
	a, b, _ := newDivergedCluster(t, h)
	for _, wait := range []string{"immediately", "midway"} {
		ctx, cancel := context.WithCancel(a.callContext())
		if wait == "immediately" {
			cancel()
		} else {
			go func() { // cancel as soon as the marker exists or the rewind has finished
				defer cancel()
				for a.ctl.Observe(ctx).Data == postgres.DataReady {
				}
			}()
		}
		err := a.caps.Rewind.Rewind(ctx, b.asSource(), nil)
		cancel()
		if err == nil {
			t.Logf("%s: the rewind finished before the interruption", wait)
			break
		}
		st := a.ctl.Observe(a.callContext())
		t.Logf("%s: %v, %v", wait, err, st.Data)
		if st.Data != postgres.DataReady && st.Data != postgres.DataInterrupted {
			t.Errorf("%s: an interrupted rewind left %v: %s", wait, st.Data, st.DataErr)
		}
		if st.Data == postgres.DataReady && !a.hasFile("standby.signal") {
			t.Errorf("%s: an interrupted rewind left a directory that would start writable", wait)
		}
	}
	a.openController()
	if a.ctl.Observe(a.callContext()).Data == postgres.DataInterrupted {
		if _, err := a.ctl.Command(a.callContext(), postgres.RoleReplica); !errors.Is(err, postgres.ErrDataDir) {
			t.Errorf("Command accepted a directory with an interrupted rewind: %v", err)
		}
		if err := a.caps.Rewind.Rewind(a.callContext(), b.asSource(), nil); !errors.Is(err, postgres.ErrRewindImpossible) {
			t.Errorf("a rewind of an interrupted rewind: %v", err)
		}
	}
	a.must("clone", a.caps.Clone.Clone(a.callContext(), b.asSource(), nil))
	a.startAndWait(postgres.RoleReplica, b.asUpstreamOf(a))
	a.waitStreaming(b)
}

// testRewindNotNeeded checks that a killed primary that replicated all its WAL rejoins without a rewind.
func testRewindNotNeeded(t *testing.T, h Harness) {
	a := newPrimary(t, h, "a")
	b := newReplica(t, h, "b", a)
	a.queryValue("CREATE TABLE t AS SELECT 1 AS i")
	b.waitReplayed(a)
	a.srv.Kill()
	b.must("promote", b.ctl.Promote(b.callContext(), "", 0))
	b.must("checkpoint", b.ctl.Checkpoint(b.callContext()))
	b.createSlots("a")
	before := a.ctl.Observe(a.callContext()).Control
	a.must("rewind", a.caps.Rewind.Rewind(a.callContext(), b.asSource(), nil))
	if after := a.ctl.Observe(a.callContext()).Control; after.State != before.State || after.Checkpoint != before.Checkpoint {
		t.Errorf("an unnecessary rewind changed the directory: %+v, before %+v", after, before)
	}
	a.startAndWait(postgres.RoleReplica, b.asUpstreamOf(a))
	a.waitStreaming(b)
}

// testConflictingTimeline promotes two servers to the same timeline number and writes to both (hazard B10). Rewinding
// the one that is ahead must be reported as impossible, and cloning it must work.
func testConflictingTimeline(t *testing.T, h Harness) {
	a := newPrimary(t, h, "a")
	a.queryValue("CREATE TABLE t (i int)")
	b := newReplica(t, h, "b", a)
	c := newReplica(t, h, "c", a)
	a.stop()
	for _, n := range []*node{b, c} {
		n.waitFor("disconnected", func(st postgres.Status) bool { return !st.Streaming })
		n.must("promote", n.ctl.Promote(n.callContext(), "", 0))
	}
	b.queryValue("INSERT INTO t VALUES (1)")
	c.queryValue("INSERT INTO t SELECT generate_series(1, 10000)")
	c.must("checkpoint", c.ctl.Checkpoint(c.callContext()))
	c.srv.Kill()
	end, err := c.ctl.WALEnd(c.callContext())
	c.must("end of WAL", err)
	info, err := c.ctl.Identify(c.callContext(), b.asSource())
	c.must("identify", err)
	if end.Timeline != 2 || info.Position.Timeline != 2 || info.Position.LSN >= end.LSN {
		t.Fatalf("the local WAL ends at %+v, the other server is at %+v", end, info.Position)
	}
	if err := c.caps.Rewind.Rewind(c.callContext(), b.asSource(), nil); !errors.Is(err, postgres.ErrRewindImpossible) {
		t.Errorf("a rewind between two servers of one timeline: %v", err)
	}
	if st := c.ctl.Observe(c.callContext()); st.Data != postgres.DataReady {
		t.Errorf("the refused rewind left %v", st.Data)
	}
	b.createSlots("c")
	c.must("clone", c.caps.Clone.Clone(c.callContext(), b.asSource(), nil))
	c.startAndWait(postgres.RoleReplica, b.asUpstreamOf(c))
	c.waitStreaming(b)
	c.waitReplayed(b)
	if got := c.queryValue("SELECT count(*) FROM t"); got != "1" {
		t.Errorf("the clone has %s rows", got)
	}
}

// testRewindForeignCluster checks that data of another cluster is not rewound (hazard D1).
func testRewindForeignCluster(t *testing.T, h Harness) {
	a := newPrimary(t, h, "a")
	x := newPrimary(t, h, "x")
	x.stop()
	before := x.ctl.Observe(x.callContext()).Control.SystemID
	if err := x.caps.Rewind.Rewind(x.callContext(), a.asSource(), nil); !errors.Is(err, postgres.ErrSystemID) {
		t.Errorf("a rewind to another cluster: %v", err)
	}
	if after := x.ctl.Observe(x.callContext()); after.Data != postgres.DataReady || after.Control.SystemID != before {
		t.Errorf("the directory changed: %+v", after)
	}
}
