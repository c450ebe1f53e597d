// Package member holds the setup code that the examples share. See examples/embed for a self-contained version.
package member

import (
	"cmp"
	"context"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/dcs/etcd"
	"github.com/pgregent/pgregent/ha"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/ha/rest"
	"github.com/pgregent/pgregent/postgres/local"
)

// ClusterEnv is the environment variable that names the cluster. The default is orders.
const ClusterEnv = "CLUSTER"

// Run runs a member until SIGINT or SIGTERM. It takes the command-line arguments of examples/embed and calls change to
// adjust the configuration.
func Run(change func(*ha.Config)) {
	fence.Main()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	name, data, listen, api, endpoint := os.Args[1], os.Args[2], os.Args[3], os.Args[4], os.Args[5]
	scope := cmp.Or(os.Getenv(ClusterEnv), "orders")
	store, err := etcd.Open(ctx, etcd.Config{Endpoints: []string{endpoint}, Prefix: "/service/" + scope})
	Must(err)
	if ended, ok := fence.ClosedEpochFromEnv(); ok { // started by the guard after this program was killed
		control, err := local.ReadControl(data)
		Must(err)
		Must(ha.ReleaseLease(ctx, store, control, ended))
		return
	}
	self, err := fence.Self()
	Must(err)
	machine, _, err := net.SplitHostPort(api)
	Must(err)
	_, port, err := net.SplitHostPort(listen)
	Must(err)
	server, err := local.Open(local.Config{Name: name, Scope: scope, DataDir: data, Listen: listen,
		Connect:     net.JoinHostPort(machine, port), // Listen may be a wildcard address
		Superuser:   local.Credentials{Username: "postgres", Password: os.Getenv("PGPASSWORD")},
		Replication: local.Credentials{Username: "replicator", Password: os.Getenv("PGPASSWORD")}})
	Must(err)
	c := ha.Config{Name: name, Scope: scope, APIURL: "http://" + api + "/patroni", Store: store, Postgres: server,
		Fence: fence.Options{AwaitAgent: time.Second, Release: self}}
	password := os.Getenv("API_PASSWORD") // the same on all members
	if password == "" {
		log.Fatal("API_PASSWORD is not set")
	}
	c.Peers = rest.ClientOptions{Username: "admin", Password: password}
	change(&c)
	node, err := ha.New(c)
	Must(err)
	http.Handle("/", node.Handler(rest.Options{Username: "admin", Password: password}))
	listener, err := net.Listen("tcp", api)
	Must(err)
	go func() { Must(rest.NewServer(http.DefaultServeMux, c.Log).Serve(listener)) }()
	Must(node.Run(ctx))
}

// Must exits the program if err is not nil.
func Must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
