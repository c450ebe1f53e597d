package local_test

import (
	"fmt"
	"log"
	"os"

	"github.com/pgregent/pgregent/postgres/local"
)

// This example opens a controller, which a program passes as ha.Config.Postgres. It needs Linux and PostgreSQL's programs.
func Example() {
	server, err := local.Open(local.Config{
		Name:        "pg1",
		Scope:       "orders",
		DataDir:     "/var/lib/postgresql/orders", // may be missing: the node creates or clones it
		Listen:      "10.0.0.1:5432",
		Superuser:   local.Credentials{Username: "postgres", Password: os.Getenv("SUPERUSER_PASSWORD")},
		Replication: local.Credentials{Username: "replicator", Password: os.Getenv("REPLICATION_PASSWORD")},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer server.Close()
	fmt.Println("replicas connect to", server.Paths().ConnURL)
}
