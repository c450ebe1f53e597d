package e2e

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pgregent/pgregent/internal/testing/testserver/bindserver"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestDNS checks that the DNS name follows the primary soon after a switchover and after a machine failure.
func TestDNS(t *testing.T) {
	b := bindserver.Start(t)
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 2, BootstrapDCS: fastConfig})
	address := map[*rig.Node]string{}
	for i, d := range c.Nodes {
		address[d] = fmt.Sprintf("10.0.0.%d", i+1)
		d.WriteConfig(fmt.Sprintf("dns: {servers: %q, zone: example.com, name: db.example.com, targets: %s, key: %q}\n",
			b.Addr, address[d], bindserver.TSIGKey))
	}
	c.StartAll()
	c.AwaitReady()
	b.AwaitRecords("db.example.com", "A", address[c.AwaitLeader()], 10*time.Second)

	for _, lost := range []bool{false, true} {
		old := c.AwaitLeader()
		target := c.OtherNodes(old)[0]
		conn := session(t.Context(), t, target)
		promoted := make(chan time.Time, 1)
		go func() { promoted <- promotion(t.Context(), conn) }()
		if lost {
			old.KillMachine()
		} else {
			go old.Post("/switchover", fmt.Sprintf(`{"leader":%q,"candidate":%q}`, old.Name, target.Name))
		}
		b.AwaitRecords("db.example.com", "A", address[target], time.Minute)
		late := time.Since(<-promoted)
		t.Logf("machine failure %v: the DNS record is correct %v after the promotion", lost, late)
		if !lost {
			c.AwaitHealthy(time.Minute)
		}
	}
}

// promotion polls a replica and returns when it was promoted, or the zero time if the connection failed first.
func promotion(ctx context.Context, conn *pgx.Conn) time.Time {
	defer func() { _ = conn.Close(ctx) }()
	for replica := true; replica; {
		if err := conn.QueryRow(ctx, "select pg_is_in_recovery() from pg_sleep(0.002)").Scan(&replica); err != nil {
			return time.Time{}
		}
	}
	return time.Now()
}
