package zookeeper_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/pgregent/pgregent/dcs/zookeeper"
)

// This example prints the leader of a cluster. It needs a ZooKeeper ensemble.
// To run a member, pass the store as ha.Config.Store.
func Example() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	store, err := zookeeper.Open(ctx, zookeeper.Config{
		Hosts:  []string{"10.0.0.1:2181", "10.0.0.2:2181", "10.0.0.3:2181"},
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
