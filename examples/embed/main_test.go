package main

import (
	"os"
	"testing"

	"github.com/pgregent/pgregent/examples/internal/program"
	"github.com/pgregent/pgregent/internal/testserver/etcdserver"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

func TestMain(m *testing.M) {
	program.Main(main)
	os.Exit(postgrestest.Main(m))
}

// TestEmbed checks that the replica takes over when the primary is stopped.
func TestEmbed(t *testing.T) {
	endpoint := etcdserver.Start(t, 1).URLs()[0]
	first := program.Member(t, "pg1", endpoint)
	first.Await("pg1 is primary now (epoch 1)")
	second := program.Member(t, "pg2", endpoint)
	second.Await("pg2 is replica now")
	first.Stop()
	second.Await("pg2 is primary now (epoch 2)")
}
