//go:build linux

package local

import (
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// TestNearlyFullStandby checks that a standby is nearly full while ordinary users cannot log in, and no longer afterwards.
//
//make:ci
func TestNearlyFullStandby(t *testing.T) {
	a := newRig(t, postgrestest.NewestVersion(), nil).primary()
	b := newRig(t, postgrestest.NewestVersion(), nil).follow(a)
	const ordinaryConnections = 97 // The default of max_connections, less superuser_reserved_connections.
	require.Equal(t, "100", b.sql("SHOW max_connections"))
	isNearlyFull := func() bool {
		st := b.Observe(t.Context())
		require.NoError(t, st.Err)
		return st.NearlyFull
	}
	var sessions []*pgconn.PgConn
	for len(sessions) < ordinaryConnections-10 {
		sessions = append(sessions, b.openSession(nil))
	}
	require.False(t, isNearlyFull())
	for len(sessions) < ordinaryConnections-2 {
		sessions = append(sessions, b.openSession(nil))
	}
	require.True(t, isNearlyFull())
	for _, conn := range sessions {
		pgsql.Close(conn)
	}
	b.eventually("the connections are free", func() bool { return !isNearlyFull() })
}
