package memory_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/memory"
)

// With a ManualClock, a test expires a session without waiting.
func Example() {
	ctx := context.Background()
	clock := memory.NewManualClock()
	store := memory.NewServer(clock).Open("/service/orders")
	defer store.Close()

	session, err := store.OpenSession(ctx, 30*time.Second)
	if err != nil {
		log.Fatal(err)
	}
	_, err = store.Commit(ctx, dcs.Txn{Then: []dcs.Op{dcs.PutSession("members/pg1", []byte("{}"), session.ID())}})
	if err != nil {
		log.Fatal(err)
	}
	for range 2 {
		clock.Advance(20 * time.Second)
		snapshot, err := store.Read(ctx)
		if err != nil {
			log.Fatal(err)
		}
		_, exists := snapshot.Item("members/pg1")
		fmt.Println(clock.Now(), exists)
	}
	// Output:
	// 20s true
	// 40s false
}
