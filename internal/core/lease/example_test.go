package lease_test

import (
	"context"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/memory"
	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/testing/faultydcs"
)

// One member acquires the lease. Another can acquire it only after the record has been unchanged for a full TTL.
func Example() {
	ctx := context.Background()
	clock := memory.NewManualClock()
	store := faultydcs.NewServer(clock).Open("/service/orders")
	const ttl = 8 * time.Second

	join := func(name string) (*lease.Lease, dcs.Session) {
		session, _ := store.OpenSession(ctx, ttl)
		lease := lease.NewLease(lease.Identity{Name: name, Nonce: "guard of " + name})
		lease.SetConfiguredTTL(ttl)
		return lease, session
	}
	take := func(lease *lease.Lease, session dcs.Session, fresh bool) error {
		snapshot, _ := store.Read(ctx)
		lease.Observe(snapshot, clock.Now())
		step, err := lease.Acquire(clock.Now(), clock.Now(), session.ID(), ttl, fresh)
		if err != nil {
			return err
		}
		result, err := store.Commit(ctx, step.Txn)
		fmt.Println("may serve until", lease.RecordOutcome(step, result, err).Round(10*time.Millisecond))
		return err
	}

	a, sessionA := join("a")
	fmt.Println(take(a, sessionA, true))

	b, sessionB := join("b")
	fmt.Println(take(b, sessionB, false)) // rejected: the TTL has not passed on b's clock
	clock.Advance(4 * time.Second)
	_ = sessionB.Renew(ctx)
	clock.Advance(4 * time.Second)
	fmt.Println(take(b, sessionB, false))
	// Output:
	// may serve until 6.1s
	// <nil>
	// the lease cannot be acquired: a has not renewed its lease; waited 0s of the 8s ttl
	// may serve until 14.1s
	// <nil>
}
