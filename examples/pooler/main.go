// Command pooler runs a cluster member, like examples/embed, together with a service that has its own connection pool.
// POST /order creates an order. Requests on the primary wait during a switchover instead of failing. The additional
// argument is a connection string that lists all members, as in "pgregent config client --direct --driver pgx".
package main

import (
	"context"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/examples/member"
	"github.com/pgregent/pgregent/ha"
)

func main() {
	var orders sync.RWMutex // read-locked by each request
	moved := make(chan struct{})
	member.Run(func(c *ha.Config) {
		pool, err := pgxpool.New(context.Background(), os.Args[6])
		member.Must(err)
		c.BeforeDemotion = func(context.Context) error {
			orders.Lock() // drain running requests and block new ones
			go func() {
				defer orders.Unlock()
				select {
				case <-moved:
				case <-time.After(10 * time.Second): // the leader did not change
				}
				pool.Reset()
				for pool.Ping(context.Background()) != nil { // until there is a primary
					time.Sleep(10 * time.Millisecond)
				}
			}()
			return nil
		}
		c.Callbacks = []callbacks.Callback{callbacks.Func(func(context.Context, callbacks.Event) error {
			select {
			case moved <- struct{}{}:
			default: // no requests are blocked
			}
			return nil
		})}
		http.HandleFunc("POST /order", func(w http.ResponseWriter, r *http.Request) {
			orders.RLock()
			defer orders.RUnlock()
			if _, err := pool.Exec(r.Context(), "INSERT INTO orders DEFAULT VALUES"); err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
			}
		})
	})
}
