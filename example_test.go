package pgregent_test

import (
	"context"
	"log"
	"os"
	"os/signal"

	"github.com/pgregent/pgregent/dcs/etcd"
	"github.com/pgregent/pgregent/ha"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/postgres/local"
)

// This example combines the three parts of a member: a DCS, a controller and a node. It needs etcd and PostgreSQL.
// A cluster of several members also serves the REST API; examples/embed is a complete program.
func Example() {
	fence.Main() // runs the guard if this process was started as one
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()

	store, err := etcd.Open(ctx, etcd.Config{Endpoints: []string{"10.0.0.9:2379"}, Prefix: "/service/orders"})
	if err != nil {
		log.Fatal(err)
	}
	defer store.Close()
	server, err := local.Open(local.Config{
		Name:        "pg1",
		Scope:       "orders",
		DataDir:     "/var/lib/postgresql/orders",
		Listen:      "10.0.0.1:5432",
		Superuser:   local.Credentials{Username: "postgres", Password: os.Getenv("SUPERUSER_PASSWORD")},
		Replication: local.Credentials{Username: "replicator", Password: os.Getenv("REPLICATION_PASSWORD")},
	})
	if err != nil {
		log.Fatal(err)
	}
	node, err := ha.New(ha.Config{Name: "pg1", Scope: "orders", Store: store, Postgres: server})
	if err != nil {
		log.Fatal(err)
	}
	if err := node.Run(ctx); err != nil {
		log.Fatal(err)
	}
}
