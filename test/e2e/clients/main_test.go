// Package clients tests what applications see through pgregent proxy, on the cluster that init and join create. Each member
// and the proxy have a network namespace, so the tests run only as root.
package clients

import (
	"cmp"
	"os"
	"strconv"
	"testing"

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

func numberFromEnv(t *testing.T, name string, otherwise int) int {
	t.Helper()
	n, err := strconv.Atoi(cmp.Or(os.Getenv(name), strconv.Itoa(otherwise)))
	require.NoError(t, err, name)
	return n
}
