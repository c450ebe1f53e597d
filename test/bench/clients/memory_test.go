package clients

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/initrig"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// BenchmarkIdleConnections measures the proxy's resident memory with many idle sessions, each of which has run a query.
// PostgreSQL needs about 2 MB for each of them.
func BenchmarkIdleConnections(b *testing.B) {
	// The cluster has one member, because every standby would also have to allow that many connections.
	c := newCluster(b, rig.NewSwitch(b, 1), "", allowConnections(*connections)...)
	proxy := c.startProxy()
	fmt.Printf("resident memory without connections: %.1f MB\n", residentMB(b, proxy.process))

	config, err := pgconn.ParseConfig(c.connInfo("localhost", proxy.port))
	require.NoError(b, err)
	ctx, cancel := context.WithTimeout(b.Context(), 5*initrig.Timeout)
	defer cancel()
	sessions := make([]*pgconn.PgConn, *connections)
	for i := range sessions {
		sessions[i], err = pgconn.ConnectConfig(ctx, config)
		require.NoError(b, err, "connection %d", i+1)
		b.Cleanup(func() { _ = sessions[i].Conn().Close() })
	}
	// This round also proves that the proxy has kept every connection.
	for _, session := range sessions {
		require.NoError(b, session.Exec(ctx, "SELECT repeat('x', 100000)").Close())
	}
	atMost(fmt.Sprintf("resident memory with %d connections, MB", *connections), residentMB(b, proxy.process), 100)
}

// BenchmarkKeptMemory measures how much the proxy's resident memory grows with each idle kept session. Each has passed a large request
// and a large result, so the figure includes the buffers that a session retains.
func BenchmarkKeptMemory(b *testing.B) {
	c := newCluster(b, rig.NewSwitch(b, 1), "", allowConnections(*idleCount)...)
	proxy := c.startKeptProxy()
	before := residentMB(b, proxy.process)
	idle := c.openIdleSessions(proxy, *idleCount)
	idle.each(func(ctx context.Context, i int) error {
		var echo string
		return idle.conns[i].QueryRow(ctx, "SELECT $1::text", strings.Repeat("x", 100000)).Scan(&echo)
	})
	after := residentMB(b, proxy.process)
	idle.requireIntact()
	fmt.Printf("resident memory: %.1f MB without sessions, %.1f MB with %d\n", before, after, *idleCount)
	atMost("resident memory for each idle kept session, kB", (after-before)*1000/float64(*idleCount), 100)
}

var residentPattern = regexp.MustCompile(`VmRSS:\s*(\d+) kB`)

func residentMB(b *testing.B, p *os.Process) float64 {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.Pid))
	require.NoError(b, err)
	return parseNumber(b, residentPattern, string(status)) * 1024 / 1e6
}
