//go:build linux

package local

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// A user who can create functions in the schema public cannot have them called by the agent's sessions on another
// member (compare CVE-2018-1058).
func TestRemoteSessionIgnoresPublicSchema(t *testing.T) {
	r := newRig(t, postgrestest.NewestVersion(), nil).primary()
	r.sql("CREATE FUNCTION public.pg_tablespace_size(text) RETURNS bigint LANGUAGE sql AS 'SELECT -1'")
	from := r.source()
	conn, err := r.client.Connect(t.Context(), pgclient.Target{Host: from.Host, Port: from.Port, Account: pgclient.Rewind})
	require.NoError(t, err)
	defer pgsql.Close(conn)
	size, err := pgsql.QueryText(t.Context(), conn, "SELECT pg_tablespace_size('pg_default')::text")
	require.NoError(t, err)
	require.NotEqual(t, "-1", size)
}
