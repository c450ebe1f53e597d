// Package embedded tests and measures clusters of daemons that use the embedded DCS.
//
// The measurements are short by default and then assert no speed. docs/embedded-dcs.md gives the commands for the full
// ones: RUNS=n sets the number of lost machines per layout, WRITES=n the number of DCS writes before memory is
// measured again, and SOAK=30m the duration of the checkpoints.
package embedded

import (
	"cmp"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/rig"
)

func TestMain(m *testing.M) {
	os.Exit(rig.WithEmbeddedEtcd(".", func() int {
		if code := rig.MainWithMachines(m); code != 0 {
			return code
		}
		return postgrestest.Main(m)
	}))
}

// quorumCommit is the dynamic configuration that pgregent init creates.
const quorumCommit = "\n    ttl: 8\n    loop_wait: 2\n    retry_timeout: 3\n    synchronous_mode: quorum"

const timeout = 2 * time.Minute

// number returns an integer environment variable, or otherwise if it is unset.
func number(t *testing.T, name string, otherwise int) int {
	t.Helper()
	n, err := strconv.Atoi(cmp.Or(os.Getenv(name), strconv.Itoa(otherwise)))
	require.NoError(t, err, name)
	return n
}

// awaitRenewals waits until every running member has seen the lease change, which an early failover needs (rule R17).
func awaitRenewals(t *testing.T, c *rig.Cluster) {
	t.Helper()
	seen := map[string]bool{}
	rig.Eventually(t, timeout, "the lease is renewed twice", func() bool {
		if key, err := c.Store.Get("lease"); err == nil {
			seen[key.Value] = true
		}
		return len(seen) > 2
	})
}

// awaitRaftLeaderAway waits until the raft leader is on another machine than the primary.
func awaitRaftLeaderAway(t *testing.T, c *rig.Cluster, primary *rig.Node) {
	t.Helper()
	rig.Eventually(t, timeout, "the raft leader leaves the primary's machine", func() bool {
		i := c.Store.Leader()
		return i >= 0 && i != c.Embedded().Index(primary)
	})
}
