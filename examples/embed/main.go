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
	"net"
	"os"
	"os/signal"
	"syscall"
	"time"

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
	defer func() { _ = store.Close() }()

	// If this program is killed, the guard stops PostgreSQL and runs the program again to release the lease, so that
	// another member takes over without waiting for the lease to expire.
	if ended, ok := fence.ClosedEpochFromEnv(); ok {
		control, err := local.ReadControl(data)
		must(err)
		must(ha.ReleaseLease(ctx, store, control, ended))
		log.Printf("released the lease of epoch %d", ended.Epoch)
		return
	}
	self, err := fence.Self()
	must(err)

	pgPassword, apiPassword := requireEnv("PGPASSWORD"), requireEnv("API_PASSWORD")
	server, err := local.Open(local.Config{
		Name:        name,
		Scope:       "orders",
		DataDir:     data,
		Listen:      listen,
		Superuser:   local.Credentials{Username: "postgres", Password: pgPassword},
		Replication: local.Credentials{Username: "replicator", Password: pgPassword},
	})
	must(err)
	changed := callbacks.Func(func(_ context.Context, e callbacks.Event) error {
		log.Printf("%s is %s now (epoch %d)", e.Member, e.Role, e.Epoch)
		return nil // returning an error retries the callback
	})
	node, err := ha.New(ha.Config{
		Name:      name,
		Scope:     "orders",
		Store:     store,
		Postgres:  server,
		APIURL:    "http://" + api + "/patroni",
		Peers:     rest.ClientOptions{Username: "admin", Password: apiPassword},
		Fence:     fence.Options{AwaitAgent: time.Second, Release: self},
		Callbacks: []callbacks.Callback{changed},
		Log:       slog.Default(),
	})
	must(err)

	// rest.NewServer sets timeouts. On an untrusted network, use ServeTLS and set rest.ClientOptions.TLS.
	listener, err := net.Listen("tcp", api)
	must(err)
	handler := node.Handler(rest.Options{Username: "admin", Password: apiPassword})
	go func() { must(rest.NewServer(handler, slog.Default()).Serve(listener)) }()

	must(node.Run(ctx)) // when ctx is done, hands over leadership and returns
}

// requireEnv returns a required environment variable.
func requireEnv(name string) string {
	value := os.Getenv(name)
	if value == "" {
		log.Fatalf("%s is not set", name)
	}
	return value
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
