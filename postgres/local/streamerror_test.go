//go:build linux

package local

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// TestIdleReplicaWithoutLoggedError covers a restore_command or WAL receiver that hangs, which logs nothing.
func TestIdleReplicaWithoutLoggedError(t *testing.T) {
	r := newRig(t, postgrestest.NewestVersion(), nil)
	st := postgres.Status{Responding: true, Role: postgres.RoleReplica, FollowsHost: "primary", FollowsPort: 5432}
	problemAfter := func(d time.Duration) string {
		st.At += d
		r.trackStreamingFailure(t.Context(), st)
		return r.streamFailureTracker.problem(r.client).String()
	}
	require.Empty(t, problemAfter(time.Hour))
	st.Replayed++
	require.Empty(t, problemAfter(streamIdleGrace), "replay from the archive is advancing")
	require.Contains(t, problemAfter(streamIdleGrace), "restore_command")
	st.Streaming = true
	require.Empty(t, problemAfter(time.Second))
}
