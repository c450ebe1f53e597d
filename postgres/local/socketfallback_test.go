//go:build linux

package local

import (
	"net"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
)

// TestSocketFallback checks that the agent can still connect when the TCP port accepts connections but does not respond,
// as when all clients reconnect after a failover.
func TestSocketFallback(t *testing.T) {
	r := newRig(t, "15", nil)
	r.must(r.Initdb(t.Context(), nil))
	settings := r.settings()
	settings.Parameters["unix_socket_directories"] = t.TempDir()
	r.start(postgres.RolePrimary, settings, postgres.Upstream{})
	r.must(r.PrepareCluster(t.Context()))
	unresponsive, err := net.Listen("tcp", net.JoinHostPort("127.0.0.2", strconv.Itoa(r.port)))
	require.NoError(t, err)
	defer unresponsive.Close()
	r.listenHosts = []string{"127.0.0.2"}
	r.createComponents()
	require.Equal(t, "1", r.sql("SELECT 1"))
}

// TestSocketInDataDirectory checks that a dry run does not collide with the lock file of the running server's socket.
//
//make:ci
func TestSocketInDataDirectory(t *testing.T) {
	r := newRig(t, "15", nil)
	r.must(r.Initdb(t.Context(), nil))
	settings := r.settings()
	settings.Parameters["unix_socket_directories"] = "."
	r.start(postgres.RolePrimary, settings, postgres.Upstream{})
	reason, err := r.conf.DryRunAppliedConfig(t.Context())
	require.NoError(t, err)
	require.Empty(t, reason)
}
