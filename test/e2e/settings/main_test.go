// Package settings applies valid and invalid configuration changes to a running cluster and reverts them.
//
// PROVE=full makes random changes for an hour and PROVE=short (the default) for 30 seconds. FOR=10m overrides the
// duration, SEED=n repeats earlier random choices, and PG=17 selects the PostgreSQL version.
package settings

import (
	"os"
	"testing"

	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/rig"
)

func TestMain(m *testing.M) {
	os.Exit(rig.WithPrograms(func() int { return postgrestest.Main(m) }))
}
