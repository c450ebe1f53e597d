//go:build linux

// Package pool tests what applications see through pgregent proxy --pool, with real drivers that never retry a transaction.
// Each member and each application machine has a network namespace, so the tests run only as root.
package pool

import (
	"fmt"
	"os"
	"testing"

	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/rig"
)

func TestMain(m *testing.M) {
	if os.Getenv(pgxpoolEnv) != "" {
		fmt.Fprintln(os.Stderr, runPgxpool(os.Args[1], os.Args[2]))
		os.Exit(1)
	}
	os.Exit(rig.WithEmbeddedEtcd(".", func() int {
		if code := rig.MainWithMachines(m); code != 0 {
			return code
		}
		return postgrestest.Main(m)
	}))
}
