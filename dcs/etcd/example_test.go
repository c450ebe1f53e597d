package etcd_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/pgregent/pgregent/dcs/etcd"
)

// This example prints the leader of a cluster. It needs an etcd cluster.
// To run a member, pass the store as ha.Config.Store.
func Example() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	store, err := etcd.Open(ctx, etcd.Config{
		Endpoints: []string{"10.0.0.1:2379", "10.0.0.2:2379", "10.0.0.3:2379"},
		Prefix:    "/service/orders",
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
