// Command customstore shows how to implement and use a custom DCS backend, here a PostgreSQL table. Start two instances
// with different names, then stop either one:
//
//	customstore -dsn 'host=10.0.0.9 dbname=lease' -name a
//
// The command runs the lease protocol without a PostgreSQL server to fence, and prints who holds the lease. This
// demonstration (compete.go) uses an internal package and cannot be copied to another module; the backend itself needs
// only public packages. To run a full node, pass the same Store to ha.Config, as examples/embed does with etcd:
//
//	store, err := Open(ctx, dsn, "/service/orders")
//	node, err := ha.New(ha.Config{Store: store, ...})
//
// # Limitations
//
// This backend is meant as an example, or for a small site whose only option is one PostgreSQL server outside its
// clusters. That server is a single point of failure: while it is down, each cluster either runs in failsafe mode or
// becomes read-only after ttl. It must not be a member of a cluster that uses it as DCS. A manually promoted standby
// of it may lack the latest writes, so stop all DCS clients before promoting one. Sessions expire by the server's wall
// clock. A clock step expires them early or late, which causes delays but is safe, because the lease does not depend
// on sessions.
//
// TestConformance runs the full dcs/dcstest suite against this backend.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"
)

func main() {
	dsn := flag.String("dsn", "", "connection string of the PostgreSQL server")
	name := flag.String("name", "a", "member name")
	ttl := flag.Duration("ttl", 4*time.Second, "lease time to live, at least 1s")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	store, err := Open(ctx, *dsn, "/service/demo")
	if err == nil {
		defer store.Close()
		err = competeForLease(ctx, store, *name, *ttl, os.Stdout)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "customstore:", err)
		os.Exit(1)
	}
}
