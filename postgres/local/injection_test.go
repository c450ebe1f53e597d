//go:build linux

package local

import (
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// A host from the DCS cannot add keywords to a connection string, whichever whitespace separates them.
func TestConninfoEscapesAllWhitespace(t *testing.T) {
	for _, space := range " \t\n\v\f\r" {
		host := "h" + string(space) + "user=postgres"
		text := conninfo{{"user", "replicator"}, {"host", host}, {"port", "5"}}.String()
		cfg, err := pgconn.ParseConfig(text)
		require.NoError(t, err)
		require.Equal(t, "replicator", cfg.User, "%q", text)
	}
}

// A user who can create functions in the schema public cannot have them called by the agent's sessions on another
// member (compare CVE-2018-1058).
func TestRemoteSessionIgnoresPublicSchema(t *testing.T) {
	r := newRig(t, postgrestest.Newest(), nil).primary()
	r.sql("CREATE FUNCTION public.pg_tablespace_size(text) RETURNS bigint LANGUAGE sql AS 'SELECT -1'")
	from := r.source()
	conn, err := r.connect(t.Context(), target{host: from.Host, port: from.Port, account: rewind})
	require.NoError(t, err)
	defer pgsql.Close(conn)
	size, err := pgsql.QueryText(t.Context(), conn, "SELECT pg_tablespace_size('pg_default')::text")
	require.NoError(t, err)
	require.NotEqual(t, "-1", size)
}

// recovery_conf is written last, so it would override the parameters that come from postgresql.listen and scope.
func TestRecoveryConfCannotSetAddress(t *testing.T) {
	given := map[string]string{"listen_addresses": "*", "port": "1", "cluster_name": "x", "restore_command": "cp"}
	require.Equal(t, map[string]string{"restore_command": "cp"}, userRecoveryParameters(given))
}
