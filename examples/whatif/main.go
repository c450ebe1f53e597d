// Command whatif forecasts what would happen to a cluster if the given members failed, for use in a dashboard or an
// early alert. It does not join the cluster, but needs access to the DCS and the members' REST APIs:
//
//	whatif 10.0.0.9:2379 /service/orders pg1 pg2
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/pgregent/pgregent/dcs/etcd"
	"github.com/pgregent/pgregent/ha"
	"github.com/pgregent/pgregent/ha/rest"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	store, err := etcd.Open(ctx, etcd.Config{Endpoints: os.Args[1:2], Prefix: os.Args[2]})
	must(err)
	snapshot, err := store.Read(ctx)
	must(err)
	client := rest.NewClient(rest.ClientOptions{})
	var statuses []rest.PollResult
	for _, m := range ha.Decode(snapshot).Members {
		status, err := client.Status(ctx, m.APIURL) // an unreachable member counts as failed
		statuses = append(statuses, rest.PollResult{Member: m.Name, Status: status, Err: err})
	}
	f, err := ha.WhatIf(snapshot, statuses, os.Args[3:]...)
	must(err)
	if !f.Writes {
		log.Fatalf("no member would accept writes: %s", f.Why)
	}
	fmt.Printf("%s would be the leader within %v; commits may be lost: %v\n", f.Leader, f.Outage, f.Loses)
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
