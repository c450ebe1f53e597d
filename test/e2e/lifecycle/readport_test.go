package lifecycle

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/proxy"
	"github.com/pgregent/pgregent/test/internal/initrig"
)

func TestReadPortLetsAQueryFinishOnALaggingStandby(t *testing.T) {
	g := newGuide(t, 2)
	standby := g.Members[1]
	p, err := proxy.New(proxy.Config{Source: g.watchTopology(), MaxLag: 1 << 20})
	require.NoError(t, err)
	t.Cleanup(func() { _ = p.Close() })
	address, err := p.Listen(proxy.Read, "127.0.0.1:0")
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), initrig.Timeout+time.Minute)
	defer cancel()

	direct := execAndKeepSession(t, standby, "SELECT pg_advisory_lock(1)")
	config := direct.Config()
	config.LookupFunc = func(context.Context, string) ([]string, error) { return []string{address.String()}, nil }
	connect := func() *pgx.Conn {
		conn, err := pgx.ConnectConfig(ctx, config)
		require.NoError(t, err)
		t.Cleanup(func() { _ = conn.Close(ctx) })
		return conn
	}
	connect() // This session stays idle.
	queries := []string{
		"SELECT pg_advisory_lock_shared(1)",
		"SELECT repeat('x', 1000), CASE i WHEN 100 THEN pg_advisory_lock_shared(1)::text END FROM generate_series(1, 100) i",
	}
	type result struct{ running, next error }
	results := make(chan result, len(queries))
	for _, query := range queries {
		conn := connect()
		go func() {
			_, running := conn.Exec(ctx, query)
			results <- result{running, conn.Ping(ctx)}
		}()
	}
	standby.AwaitValue("SELECT count(*)::text FROM pg_locks WHERE locktype = 'advisory' AND NOT granted", "2")

	_, err = direct.Exec(ctx, "SELECT pg_wal_replay_pause()")
	require.NoError(t, err)
	g.Exec("CREATE TABLE bulk AS SELECT generate_series(1, 100000)")
	require.True(t, initrig.Await(func() bool { return p.Stats(proxy.Read).Reset > 0 }))
	_, err = direct.Exec(ctx, "SELECT pg_advisory_unlock(1)")
	require.NoError(t, err)
	for range queries {
		r := <-results
		require.NoError(t, r.running)
		require.Error(t, r.next, "a new query has reached the lagging standby")
	}
}
