// Command embed runs one member of a cluster within a Go program. Start it on three machines, with the same password:
//
//	PGPASSWORD=... API_PASSWORD=... embed pg1 /srv/pg1 10.0.0.1:5432 10.0.0.1:8008 10.0.0.9:2379
//
// The arguments are its name, its data directory, the addresses of PostgreSQL and of the REST API, and etcd's.
// PostgreSQL's programs are found by PATH. The REST API has the node's metrics, too; package ha/metrics puts them
// into a Prometheus registry of the program's own.
package main

import (
	"context"
	"log"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"syscall"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/dcs/etcd"
	"github.com/pgregent/pgregent/ha"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/ha/rest"
	"github.com/pgregent/pgregent/postgres/local"
)

func main() {
	fence.Main() // first: serves as the guard when this program is started as one
	name, data, listen, api, endpoint := os.Args[1], os.Args[2], os.Args[3], os.Args[4], os.Args[5]
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()

	store, err := etcd.Open(ctx, etcd.Config{Endpoints: []string{endpoint}, Prefix: "/service/orders"})
	must(err)
	server, err := local.Open(local.Config{Name: name, Scope: "orders", DataDir: data, Listen: listen,
		Superuser:   local.Credentials{Username: "postgres", Password: os.Getenv("PGPASSWORD")},
		Replication: local.Credentials{Username: "replicator", Password: os.Getenv("PGPASSWORD")}})
	must(err)
	changed := callbacks.Func(func(_ context.Context, e callbacks.Event) error {
		log.Printf("%s is %s now (epoch %d)", e.Member, e.Role, e.Epoch)
		return nil // an error: call it again
	})
	password := os.Getenv("API_PASSWORD") // the same on all members
	if password == "" {
		log.Fatal("API_PASSWORD is not set")
	}
	node, err := ha.New(ha.Config{Name: name, Scope: "orders", APIURL: "http://" + api + "/patroni", Store: store,
		Postgres: server, Callbacks: []callbacks.Callback{changed}, Log: slog.Default(),
		Peers: rest.NewClient(rest.ClientOptions{Username: "admin", Password: password})})
	must(err)
	handler := rest.NewHandler(node, rest.Options{Username: "admin", Password: password})
	go func() { must(http.ListenAndServe(api, handler)) }()
	must(node.Run(ctx)) // until ctx ends: hands the leadership over, then returns
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
