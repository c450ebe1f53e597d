// Package onewriter verifies, with real PostgreSQL and a real DCS, that two nodes never acknowledge writes at the same
// time, whatever happens to the agent, the guard, PostgreSQL or the DCS (see docs/safety.md). Writers on every node
// timestamp each acknowledgement on a single clock. For each hazard, the acknowledgements of the old and the new leader
// must not interleave.
//
// PROVE=full performs 20 valid runs per scenario and PROVE=short (the default) one. RUNS=n overrides the number,
// ONLY=regexp selects scenarios, SEED=n repeats earlier random choices, and STORE=consul or STORE=zookeeper replaces
// etcd. TestPrivilegedEmbedded covers the embedded DCS, and TestPrivilegedDefaultCluster the cluster that pgregent init
// creates.
package onewriter

import (
	"fmt"
	"os"
	"testing"

	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/test/internal/rig"
)

func TestMain(m *testing.M) {
	os.Exit(rig.WithEmbeddedEtcd("Embedded|Privileged", func() int {
		remove, err := rig.BuildNonFencingGuard()
		if err != nil {
			fmt.Fprintln(os.Stderr, "onewriter:", err)
			return 2
		}
		defer remove()
		if code := rig.MainWithMachines(m); code != 0 {
			return code
		}
		p, err := prepare()
		if err != nil {
			fmt.Fprintln(os.Stderr, "onewriter:", err)
			return 2
		}
		defer p.undo()
		return pgtest.MainWith(m, p.passCapabilities)
	}))
}
