//go:build linux

package local

import (
	"os"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
)

// TestObserveCached checks that ObserveCached matches Observe without reading the files, and notices server changes at once.
func TestObserveCached(t *testing.T) {
	r := newRig(t, "15", nil).primary()
	same := func(what string) {
		t.Helper()
		fresh, cached := r.Observe(t.Context()), r.ObserveCached(t.Context())
		fresh.At, cached.At = 0, 0
		require.Equal(t, fresh, cached, what)
	}
	same("a primary")
	version, hidden := r.dir.Join("PG_VERSION"), r.dir.Join("hidden")
	require.NoError(t, os.Rename(version, hidden))
	require.Equal(t, postgres.DataReady, r.ObserveCached(t.Context()).Data, "the file is not read")
	require.NotEqual(t, postgres.DataReady, r.Observe(t.Context()).Data)
	require.NoError(t, os.Rename(hidden, version))

	control := r.dir.Join("global", "pg_control")
	require.NoError(t, os.Rename(control, hidden))
	require.NotEqual(t, postgres.DataReady, r.ObserveCached(t.Context()).Data,
		"a lost data directory must be detected, because the server reads this file for every observation")
	require.NoError(t, os.Rename(hidden, control))

	r.sql("CHECKPOINT")
	flushed := r.sql("SELECT pg_current_wal_flush_lsn()")
	require.Equal(t, flushed, r.ObserveCached(t.Context()).Current.String(), "positions must not be cached")
	same("the same server later")

	r.proc.Stop(syscall.SIGINT)
	<-r.proc.Exited()
	down := r.ObserveCached(t.Context())
	require.False(t, down.Responding)
	require.Equal(t, postgres.ControlShutDown, down.Control.State, "the files must be read as soon as the server stops responding")
	r.start(postgres.RoleReplica, r.settings(), postgres.Upstream{})
	require.Equal(t, postgres.RoleReplica, r.ObserveCached(t.Context()).Role)
	same("a replica")
}
