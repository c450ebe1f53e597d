package dcs_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/memory"
)

// Two members race to create the same key. The condition lets only the first succeed.
func Example() {
	ctx := context.Background()
	store := memory.NewServer(dcs.ProcessClock()).Open("/service/orders")
	defer store.Close()

	for _, name := range []string{"pg1", "pg2"} {
		_, err := store.Commit(ctx, dcs.Txn{
			If:   []dcs.Cond{{Key: "owner", Version: dcs.Absent}},
			Then: []dcs.Op{dcs.Put("owner", []byte(name))},
		})
		switch {
		case err == nil:
			fmt.Println(name, "created the key")
		case errors.Is(err, dcs.ErrConflict):
			fmt.Println(name, "lost the race")
		default: // After dcs.ErrUnknown, read the key to learn the outcome.
			log.Fatal(err)
		}
	}
	// Output:
	// pg1 created the key
	// pg2 lost the race
}
