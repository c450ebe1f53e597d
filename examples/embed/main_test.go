package main

import (
	"encoding/json"
	"os"
	"testing"

	"github.com/pgregent/pgregent/dcs/etcd"
	"github.com/pgregent/pgregent/examples/internal/program"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/internal/testserver/etcdserver"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

func TestMain(m *testing.M) {
	program.Main(main)
	os.Exit(postgrestest.Main(m))
}

// TestKilled checks that the guard has the lease released when the program is killed.
func TestKilled(t *testing.T) {
	endpoint := etcdserver.Start(t, 1).URLs()[0]
	member := program.Member(t, "pg1", endpoint)
	member.Await("pg1 is primary now (epoch 1)")
	store, err := etcd.Open(t.Context(), etcd.Config{Endpoints: []string{endpoint}, Prefix: "/service/orders"})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	member.Kill()
	program.Until(t, "the lease is released", func() bool {
		snapshot, err := store.Read(t.Context())
		if err != nil {
			return false
		}
		item, _ := snapshot.Item(lease.KeyLease)
		var record lease.Record
		return json.Unmarshal(item.Value, &record) == nil && record.State == lease.Released
	})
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
