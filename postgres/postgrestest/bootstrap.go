package postgrestest

import (
	"errors"
	"strings"
	"testing"

	"github.com/pgregent/pgregent/postgres"
)

// testBootstrap takes an empty directory to a running primary.
func testBootstrap(t *testing.T, h Harness) {
	n := newNode(t, h, "a")
	n.must("initdb", n.caps.Bootstrap.Initdb(n.callContext(), nil))
	st := n.ctl.Observe(n.callContext())
	if st.Data != postgres.DataReady || st.Responding || st.Control.State != postgres.ControlShutDown ||
		st.Control.SystemID == "" {
		t.Errorf("after initdb: %+v", st)
	}
	if !n.hasFile("standby.signal") {
		t.Error("no standby.signal after initdb: a manually started server would accept writes")
	}
	if err := n.caps.Bootstrap.Initdb(n.callContext(), nil); !errors.Is(err, postgres.ErrDataDir) {
		t.Errorf("initdb over a cluster: %v", err)
	}
	n.startAndWait(postgres.RolePrimary, postgres.Upstream{})
	n.must("prepare cluster", n.caps.Bootstrap.PrepareCluster(n.callContext()))
	n.must("prepare cluster again", n.caps.Bootstrap.PrepareCluster(n.callContext()))
	n.queryValue("CREATE TABLE t AS SELECT 1 AS i")
	checkPrimaryStatus(t, n)
	if strings.Contains(n.srv.Log(), "SCRAM-SHA-256$") || strings.Contains(n.srv.Log(), n.setup.ReplicationPassword) {
		t.Error("the server log contains a password")
	}
}
