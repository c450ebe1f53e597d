package peers

import (
	"context"
	"fmt"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
)

// While the leader's agent restarts, its server may be out of connections for heartbeats. That must not trigger a
// failover.
func TestRefusalCountsAsResponse(t *testing.T) {
	sqlError := func(code string) error { return fmt.Errorf("local: identify a: %w", &pgconn.PgError{Code: code}) }
	require.True(t, errorProvesReachable(nil))
	require.True(t, errorProvesReachable(sqlError("53300")), "max_wal_senders are in use")
	require.False(t, errorProvesReachable(sqlError("57P03")), "a server that is starting up does not count as responding")
	require.False(t, errorProvesReachable(fmt.Errorf("dial: %w", syscall.ECONNREFUSED)))
	require.False(t, errorProvesReachable(context.DeadlineExceeded))
}
