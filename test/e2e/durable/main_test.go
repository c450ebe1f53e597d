// Package durable verifies the guarantees of synchronous replication (see docs/safety.md) with real PostgreSQL and a
// real DCS: no acknowledged commit is lost and no row that a reader saw disappears, whatever happens to machines,
// processes, the DCS, membership and settings. TestTakeOver verifies the same for a migration from Patroni and back.
// TestConsumer verifies that the consumer of a permanent logical slot receives every commit exactly once.
//
// PROVE=full injects 200 faults and PROVE=short (the default) 6. FAULTS=n overrides the number, and SEED=n repeats
// earlier random choices. ONLY=quorum or ONLY=strict runs only that mode's half of the faults. MEMBERS=5 sets the
// cluster size, PG=18 the PostgreSQL version, and DAEMON=patroni runs Patroni instead of pgregent. TestTakeOver covers
// the modes on, strict and quorum with PROVE=full, and otherwise only the first.
// TestPrivilegedEmbedded is TestNothingIsLost on the embedded DCS, with faults of its own.
// TestPrivilegedDefaultCluster is the same on the cluster that pgregent init creates.
package durable

import (
	"cmp"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/rig"
)

func TestMain(m *testing.M) {
	os.Exit(rig.WithEmbeddedEtcd("Embedded|Privileged", func() int {
		if code := rig.MainWithMachines(m); code != 0 {
			return code
		}
		return postgrestest.Main(m)
	}))
}

// number returns an integer environment variable, or otherwise if it is unset.
func number(t *testing.T, name string, otherwise int) int {
	t.Helper()
	n, err := strconv.Atoi(cmp.Or(os.Getenv(name), strconv.Itoa(otherwise)))
	require.NoError(t, err, name)
	return n
}

// pick returns a random element.
func pick[T any](rng *rand.Rand, all []T) T { return all[rng.IntN(len(all))] }
