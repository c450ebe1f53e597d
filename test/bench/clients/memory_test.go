package clients

import (
	"context"
	"fmt"
	"os"
	"regexp"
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
	c := newCluster(b, rig.NewSwitch(b, 1), "",
		"--set", fmt.Sprintf("postgresql.parameters.max_connections=%d", *connections+100))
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

var residentPattern = regexp.MustCompile(`VmRSS:\s*(\d+) kB`)

func residentMB(b *testing.B, p *os.Process) float64 {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.Pid))
	require.NoError(b, err)
	return parseNumber(b, residentPattern, string(status)) * 1024 / 1e6
}
