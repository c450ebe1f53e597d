package callbacks_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/pgregent/pgregent/callbacks"
)

// This callback keeps a label in step with the member's role. A node calls it if it is listed in ha.Config.Callbacks;
// here it is called directly.
func Example() {
	label := callbacks.With(callbacks.Func(func(_ context.Context, e callbacks.Event) error {
		fmt.Printf("%s: role=%s writable=%t\n", e.Member, e.Role, e.IsPrimary())
		return nil // After an error, the node retries.
	}), callbacks.Options{Name: "label", Timeout: 5 * time.Second})

	for _, role := range []callbacks.Role{callbacks.RoleReplica, callbacks.RolePrimary} {
		e := callbacks.Event{Action: callbacks.OnRoleChange, Member: "pg1", Role: role}
		if err := label.Apply(context.Background(), e); err != nil {
			log.Fatal(err)
		}
	}
	// Output:
	// pg1: role=replica writable=false
	// pg1: role=primary writable=true
}
