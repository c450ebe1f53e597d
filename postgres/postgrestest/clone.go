package postgrestest

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/pgregent/pgregent/postgres"
)

// testClone checks that a clone streams and reports its position, and that a second clone preserves the first.
func testClone(t *testing.T, h Harness) {
	a := newPrimary(t, h, "a")
	a.queryValue("CREATE TABLE t AS SELECT generate_series(1, 100000) AS i")
	b := newNode(t, h, "b")
	var last postgres.Progress
	a.createSlots("b")
	b.must("clone", b.caps.Clone.Clone(b.callContext(), a.asSource(), func(p postgres.Progress) { last = p }))
	if last.DoneBytes == 0 || last.TotalBytes == 0 {
		t.Errorf("the progress of a base backup ended at %+v", last)
	}
	if !b.hasFile("standby.signal") {
		t.Error("a clone has no standby.signal: a manually started server would accept writes")
	}
	b.startAndWait(postgres.RoleReplica, a.asUpstreamOf(b))
	b.waitStreaming(a)
	b.waitReplayed(a)
	if got := b.queryValue("SELECT count(*) FROM t"); got != "100000" {
		t.Errorf("the clone has %s rows", got)
	}
	if err := b.caps.Clone.Clone(b.callContext(), a.asSource(), nil); err == nil {
		t.Error("a running server's data directory was replaced")
	}
	b.stop()
	if err := os.WriteFile(filepath.Join(b.setup.DataDir, "mine"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	b.must("clone again", b.caps.Clone.Clone(b.callContext(), a.asSource(), nil))
	if _, err := os.Stat(filepath.Join(b.setup.DataDir+".old", "mine")); err != nil || b.hasFile("mine") {
		t.Errorf("the previous data directory was not preserved: %v", err)
	}
	b.startAndWait(postgres.RoleReplica, a.asUpstreamOf(b))
	b.waitStreaming(a)
}

// testCloneInterrupted checks that an interrupted clone leaves the data directory unchanged, and that the next clone
// removes its leftovers (hazard D3).
func testCloneInterrupted(t *testing.T, h Harness) {
	a := newPrimary(t, h, "a")
	a.queryValue("CREATE TABLE t AS SELECT generate_series(1, 1000000) AS i")
	b := newNode(t, h, "b")
	interrupt := func() {
		t.Helper()
		ctx, cancel := context.WithCancel(b.callContext())
		err := b.caps.Clone.Clone(ctx, a.asSource(), func(postgres.Progress) { cancel() })
		cancel()
		if err == nil {
			t.Fatal("a canceled clone returned no error")
		}
	}
	interrupt()
	if st := b.ctl.Observe(b.callContext()); st.Data != postgres.DataEmpty && st.Data != postgres.DataInterrupted {
		t.Errorf("after an interrupted first clone: %v", st.Data)
	}
	b.openController()
	b.must("clone", b.caps.Clone.Clone(b.callContext(), a.asSource(), nil))
	interrupt()
	if st := b.ctl.Observe(b.callContext()); st.Data != postgres.DataReady {
		t.Errorf("an interrupted clone changed the data directory: %v %s", st.Data, st.DataErr)
	}
	b.must("clone", b.caps.Clone.Clone(b.callContext(), a.asSource(), nil))
	b.startAndWait(postgres.RoleReplica, postgres.Upstream{Name: "a", Host: a.setup.Host, Port: a.setup.Port})
	b.waitStreaming(a)
	left, err := filepath.Glob(filepath.Join(b.setup.Home, "*new*"))
	if err != nil || len(left) > 0 {
		t.Errorf("leftover files: %v %v", left, err)
	}
}

// testCloneForeignCluster checks that data of another cluster is not overwritten (hazard D1).
func testCloneForeignCluster(t *testing.T, h Harness) {
	a := newPrimary(t, h, "a")
	x := newPrimary(t, h, "x")
	x.stop()
	before := x.ctl.Observe(x.callContext()).Control.SystemID
	if err := x.caps.Clone.Clone(x.callContext(), a.asSource(), nil); !errors.Is(err, postgres.ErrSystemID) {
		t.Errorf("a clone of another cluster: %v", err)
	}
	if after := x.ctl.Observe(x.callContext()); after.Data != postgres.DataReady || after.Control.SystemID != before {
		t.Errorf("the directory changed: %+v", after)
	}
}
