// Command embed runs a cluster member inside a Go program. Start it on three machines with the same passwords:
//
//	PGPASSWORD=... API_PASSWORD=... embed pg1 /srv/pg1 10.0.0.1:5432 10.0.0.1:8008 10.0.0.9:2379
//
// The arguments are the member name, the data directory, and the addresses of PostgreSQL, the REST API and etcd. The
// PostgreSQL binaries must be in PATH. The REST API also serves the node's metrics; use package ha/metrics to add them
// to your own Prometheus registry.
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
	fence.Main() // must be first: runs the guard if this process was started as one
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
		return nil // returning an error retries the callback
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
	must(node.Run(ctx)) // when ctx is done, hands over leadership and returns
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
