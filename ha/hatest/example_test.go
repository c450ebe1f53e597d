package hatest_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/ha/hatest"
)

func TestFollowsPrimary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var primary atomic.Value
		record := callbacks.Func(func(_ context.Context, e callbacks.Event) error {
			if e.IsPrimary() {
				primary.Store(e.Member)
			}
			return nil
		})
		c := hatest.Start(t, hatest.Options{Callbacks: []callbacks.Callback{record}})
		c.Kill(c.WaitForLeader())
		if leader := c.WaitForLeader(); primary.Load() != leader {
			t.Errorf("primary = %v, want %s", primary.Load(), leader)
		}
	})
}

// This example shows the body of a test in which a partitioned primary is replaced and then rejoins as a replica.
func Example() {
	var t *testing.T // the argument of the test function
	synctest.Test(t, func(t *testing.T) {
		c := hatest.Start(t, hatest.Options{})
		c.Partition("pg1")
		t.Log("the new leader is", c.WaitForLeader())
		c.Heal("pg1")
		c.WaitForReplicas()
	})
}
