package main

import (
	"os"
	"testing"
	"time"

	"github.com/pgregent/pgregent/examples/internal/program"
	"github.com/pgregent/pgregent/internal/testing/testserver/bindserver"
	"github.com/pgregent/pgregent/internal/testing/testserver/etcdserver"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

func TestMain(m *testing.M) {
	program.Main(main)
	os.Exit(postgrestest.Main(m))
}

// TestName checks that a real name server receives the primary's address.
func TestName(t *testing.T) {
	server := bindserver.Start(t)
	t.Setenv("TSIG_KEY", bindserver.TSIGKey)
	program.StartMember(t, "pg1", etcdserver.Start(t, 1).URLs()[0], server.Addr, "10.0.0.1")
	server.AwaitRecords("db.example.com", "A", "10.0.0.1", time.Minute)
}
