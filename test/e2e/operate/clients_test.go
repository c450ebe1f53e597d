package operate

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/testing/testserver/bouncerserver"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// writer inserts rows with one kind of client and records the longest gap between acknowledgements.
type writer struct {
	name  string
	write func(ctx context.Context) error

	mu      sync.Mutex
	last    time.Time
	longest time.Duration
}

func (c *writer) run(ctx context.Context) {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for ctx.Err() == nil {
		if err := c.write(ctx); err == nil {
			c.mu.Lock()
			c.longest, c.last = max(c.longest, time.Since(c.last)), time.Now()
			c.mu.Unlock()
		}
		<-tick.C
	}
}

// since waits for a write after at and returns the longest gap since the previous call.
func (c *writer) since(t *testing.T, at time.Time) (longest time.Duration) {
	t.Helper()
	rig.Eventually(t, 40*time.Second, c.name+" writes again", func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.last.After(at)
	})
	c.mu.Lock()
	defer c.mu.Unlock()
	longest, c.longest = c.longest, 0
	return longest
}

const insert = "INSERT INTO written VALUES (now())"

// pgxWriter returns a writer that keeps its connection until it fails, like a typical application.
func pgxWriter(name, dsn string) *writer {
	var conn *pgx.Conn
	return &writer{name: name, last: time.Now(), write: func(ctx context.Context) error {
		call, cancel := context.WithTimeout(ctx, 30*time.Second)
		defer cancel()
		var err error
		if conn == nil {
			if conn, err = pgx.Connect(call, dsn); err != nil {
				return err
			}
		}
		if _, err = conn.Exec(call, insert); err != nil {
			_ = conn.Close(call)
			conn = nil
		}
		return err
	}}
}

// libpqWriter returns a writer that reconnects for every write.
func libpqWriter(name, program, dsn string) *writer {
	return &writer{name: name, last: time.Now(), write: func(ctx context.Context) error {
		return exec.CommandContext(ctx, program, "-X", "-q", dsn, "-c", insert).Run()
	}}
}

// startPooler starts PgBouncer with the settings of docs/tasks/clients.md, and returns its port.
func startPooler(t *testing.T, server int) int {
	t.Helper()
	pooler := bouncerserver.New(t)
	pooler.Start(fmt.Sprintf("127.0.0.1:%d", server), "server_login_retry = 0.1", "server_connect_timeout = 2", "tcp_user_timeout = 5000")
	return pooler.Port
}

// TestClientsWait measures the write outage with each client configuration that "pgregent config" generates.
func TestClientsWait(t *testing.T) {
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 3, BootstrapDCS: fastTimes})
	c.StartAll()
	c.AwaitReady()
	sql(t, c.AwaitLeader(), "CREATE TABLE written (at timestamptz)")
	b := startBalancer(t, c)
	const login = " user=postgres password=super-secret dbname=postgres sslmode=disable"
	hosts := strings.TrimSpace(generatedConfig(t, c, "dsn")) + login
	var forPgx struct{ DSN string }
	require.NoError(t, json.Unmarshal([]byte(generatedConfig(t, c, "client", "--driver", "pgx", "--format", "json")), &forPgx))
	at := func(port int) string { return fmt.Sprintf("host=127.0.0.1 port=%d", port) + login }
	clients := []*writer{
		pgxWriter("pgx, all hosts", forPgx.DSN+login),
		libpqWriter("libpq, all hosts", filepath.Join(c.PGBinDir, "psql"), hosts),
		pgxWriter("pgx, HAProxy", at(b.primary)),
		pgxWriter("pgx, PgBouncer, HAProxy", at(startPooler(t, b.primary))),
	}
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	for _, one := range clients {
		running.Go(func() { one.run(ctx) })
	}
	t.Cleanup(func() { stop(); running.Wait() })
	waits := func(what string, most time.Duration, happen func()) {
		began := time.Now()
		for _, one := range clients {
			one.since(t, began)
		}
		happen()
		c.AwaitHealthy(stateTimeout)
		began = time.Now()
		for _, one := range clients {
			longest := one.since(t, began)
			t.Logf("%s: %s waits %v", what, one.name, longest)
			require.Less(t, longest, most, one.name)
		}
	}
	waits("no fault", 3*time.Second, func() {})
	waits("switchover", 4*time.Second, func() {
		old := c.AwaitLeader()
		code, text := old.Post("/switchover", fmt.Sprintf(`{"leader":%q}`, old.Name))
		require.Equal(t, http.StatusOK, code, text)
	})
	waits("failover", 14*time.Second, func() {
		old := c.AwaitLeader()
		old.KillMachine()
		rig.Eventually(t, 20*time.Second, "another member is the leader", func() bool { return c.Leader() != nil })
		old.Start()
	})
}
