//go:build linux

package local

import (
	"strings"
	"testing"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// A server without TLS forks one process for each connection with sslmode "prefer", not two.
func TestOneProcessForEachConnection(t *testing.T) {
	r := newRig(t, "15", nil)
	r.must(r.Initdb(t.Context(), nil))
	s := r.settings()
	s.Parameters["log_connections"] = "on"
	r.start(postgres.RolePrimary, s, postgres.Upstream{})
	received := func() int { return strings.Count(r.proc.Log(), "connection received") }
	before := received()
	for range 3 {
		conn, err := r.client.Connect(t.Context(), pgclient.Target{Host: "127.0.0.1", Port: r.port, Account: pgclient.Superuser})
		r.must(err)
		pgsql.Close(conn)
	}
	if n := received() - before; n != 3 {
		t.Errorf("3 connections started %d server processes", n)
	}
}
