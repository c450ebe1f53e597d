package postgrestest_test

import (
	"fmt"
	"testing"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// This example shows the body of a conformance test; replace package local with your controller. It needs PostgreSQL's
// programs, and a TestMain that calls Main.
func Example() {
	var t *testing.T // the argument of the test function
	bin := postgrestest.BinDir(t, postgrestest.NewestVersion())
	postgrestest.RunConformance(t, postgrestest.Harness{
		Open: func(t *testing.T, s postgrestest.Setup) postgres.Controller {
			server, err := local.Open(local.Config{
				Name:        s.Name,
				Scope:       s.Scope,
				BinDir:      bin,
				DataDir:     s.DataDir,
				Listen:      fmt.Sprintf("%s:%d", s.Host, s.Port),
				Superuser:   local.Credentials{Username: s.Superuser, Password: s.SuperuserPassword},
				Replication: local.Credentials{Username: s.Replication, Password: s.ReplicationPassword},
			})
			if err != nil {
				t.Fatal(err)
			}
			return server
		},
	})
}
