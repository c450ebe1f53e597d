// Package lifecycle tests the commands of docs/tasks/embedded-dcs.md, and the demo, on clusters that init and join create.
package lifecycle

import (
	"os"
	"testing"

	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/rig"
)

func TestMain(m *testing.M) {
	os.Exit(rig.WithEmbeddedEtcd(".", func() int { return postgrestest.Main(m) }))
}
