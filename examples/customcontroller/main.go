// Command customcontroller runs a cluster member with its own postgres.Controller instead of package postgres/local.
// It implements only the core, so it fails over, but does not create or repair data directories. Create the first with
// initdb, and the others with pg_basebackup (without -R) once the first member runs:
//
//	PGPASSWORD=... API_PASSWORD=... customcontroller pg1 /srv/pg1 10.0.0.1:5432 10.0.0.1:8008 10.0.0.9:2379
//
// The arguments are the member name, the data directory, and the addresses of PostgreSQL, the REST API and etcd. The
// PostgreSQL binaries must be in PATH. PGPASSWORD is the password of the user postgres, which pg_hba.conf must admit
// for regular and replication connections. docs/controllers.md explains the code and what it leaves out.
package main

import (
	"context"
	"log"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/pgregent/pgregent/dcs/etcd"
	"github.com/pgregent/pgregent/ha"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/ha/rest"
)

func main() {
	fence.Main() // must be first: runs the guard if this process was started as one
	apiPassword := os.Getenv("API_PASSWORD")
	if len(os.Args) != 6 || apiPassword == "" {
		log.Fatal("usage: PGPASSWORD=... API_PASSWORD=... customcontroller NAME DATADIR IP:PORT API ETCD")
	}
	name, data, listen, api, endpoint := os.Args[1], os.Args[2], os.Args[3], os.Args[4], os.Args[5]
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()

	store, err := etcd.Open(ctx, etcd.Config{Endpoints: []string{endpoint}, Prefix: "/service/orders"})
	must(err)
	defer func() { _ = store.Close() }()

	program, err := exec.LookPath("postgres")
	must(err)
	address, err := netip.ParseAddrPort(listen)
	must(err)
	account := Account{User: "postgres", Password: os.Getenv("PGPASSWORD")}
	node, err := ha.New(ha.Config{
		Name:  name,
		Scope: "orders",
		Store: store,
		Postgres: &Controller{
			Name:        name,
			BinDir:      filepath.Dir(program),
			DataDir:     data,
			Host:        address.Addr().String(),
			Port:        int(address.Port()),
			Superuser:   account,
			Replication: account,
		},
		// New refuses the defaults of these two settings, because they need capabilities.
		NoBootstrap: true,
		Bootstrap:   map[string]any{"synchronous_mode": false, "postgresql": map[string]any{"use_slots": false}},

		APIURL: "http://" + api + "/patroni",
		Peers:  rest.ClientOptions{Username: "admin", Password: apiPassword},
		Log:    slog.Default(),
	})
	must(err)

	listener, err := net.Listen("tcp", api)
	must(err)
	handler := node.Handler(rest.Options{Username: "admin", Password: apiPassword})
	go func() { must(rest.NewServer(handler, slog.Default()).Serve(listener)) }()

	must(node.Run(ctx))
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
