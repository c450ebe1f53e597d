package consul_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/pgregent/pgregent/dcs/consul"
)

// This example prints the leader of a cluster. It needs a local Consul agent.
// To run a member, pass the store as ha.Config.Store.
func Example() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	store, err := consul.Open(ctx, consul.Config{
		Host:   "127.0.0.1:8500",
		Prefix: "/service/orders",
	})
	if err != nil {
		log.Fatal(err)
	}
	defer store.Close()

	snapshot, err := store.Read(ctx)
	if err != nil {
		log.Fatal(err)
	}
	if leader, ok := snapshot.Item("leader"); ok {
		fmt.Printf("the leader is %s\n", leader.Value)
	}
}
