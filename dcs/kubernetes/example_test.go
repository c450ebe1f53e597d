package kubernetes_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/pgregent/pgregent/dcs/kubernetes"
)

// This example prints the leader of a cluster. It needs the service account of a Pod.
// To run a member, pass the store as ha.Config.Store.
func Example() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	store, err := kubernetes.Open(ctx, kubernetes.Config{
		Prefix: "/default/orders", // the namespace and the cluster's name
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
