// Package samefile tests that a Patroni configuration file has the same effect under pgregent. It starts each file
// under both daemons from the same state and compares the outcomes. It uses real PostgreSQL, etcd and Patroni.
package samefile

import (
	"os"
	"testing"

	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/rig"
)

func TestMain(m *testing.M) {
	os.Exit(rig.WithPrograms(func() int { return postgrestest.Main(m) }))
}
