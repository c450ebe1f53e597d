//go:build linux

// Package sessions tests what unmodified applications see through pgregent proxy, which keeps their sessions during maintenance.
// In the tests named TestPrivileged*, each member and each application machine has a network namespace, so they run only as root.
package sessions

import (
	"fmt"
	"os"
	"testing"

	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/rig"
)

func TestMain(m *testing.M) {
	if name := os.Getenv(goProgramEnv); name != "" {
		fmt.Fprintln(os.Stderr, runGoProgram(name, os.Args[1]))
		os.Exit(1)
	}
	os.Exit(rig.WithEmbeddedEtcd(".", func() int {
		if code := rig.MainWithMachines(m); code != 0 {
			return code
		}
		return postgrestest.Main(m)
	}))
}
