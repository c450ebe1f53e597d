package etcddcs_test

import (
	"context"
	"fmt"

	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/ha/admin/etcddcs"
)

func ExampleBackend() {
	config, err := admin.LoadConfig("/etc/patroni/patronictl.yaml", admin.LoadOptions{
		Cluster:  "orders",
		Backends: []admin.Backend{etcddcs.Backend()},
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	client, err := admin.New(config)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer func() { _ = client.Close() }()

	status, err := client.Status(context.Background())
	fmt.Println(status.Leader, err)
}
