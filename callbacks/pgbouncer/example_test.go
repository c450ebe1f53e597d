package pgbouncer_test

import (
	"fmt"
	"log"

	"github.com/pgregent/pgregent/callbacks/pgbouncer"
	"github.com/pgregent/pgregent/ha"
)

// This example adds a pooler to a node's configuration. Nothing is contacted until the node runs.
func Example() {
	poolers, err := pgbouncer.New(pgbouncer.Options{
		Consoles: []string{"postgres://admin:secret@10.0.0.21:6432/pgbouncer"},
		Server:   "10.0.0.5:5432",
	})
	if err != nil {
		log.Fatal(err)
	}
	config := ha.Config{BeforeDemotion: poolers.Pause, Callbacks: poolers.Callbacks()}
	fmt.Println(config.Callbacks[0].Options().Name)
	// Output: pgbouncer 10.0.0.21:6432
}
