//go:build unix

package pgenv

import (
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
)

func TestParseConfigIgnoresTheEnvironment(t *testing.T) {
	parse := func() *pgconn.Config {
		c, err := ParseConfig("host=pg1 port=5432 user=agent dbname=postgres")
		require.NoError(t, err)
		require.Nil(t, c.ValidateConnect)
		// Functions cannot be compared.
		c.DialFunc, c.LookupFunc, c.BuildFrontend, c.BuildContextWatcherHandler, c.OnPgError = nil, nil, nil, nil, nil
		return c
	}
	want := parse()
	for _, name := range []string{"PGHOST", "PGPORT", "PGDATABASE", "PGUSER", "PGPASSWORD", "PGPASSFILE", "PGAPPNAME",
		"PGCONNECT_TIMEOUT", "PGSSLMODE", "PGSSLKEY", "PGSSLCERT", "PGSSLCERTMODE", "PGSSLSNI", "PGSSLROOTCERT", "PGSSLPASSWORD",
		"PGSSLNEGOTIATION", "PGTARGETSESSIONATTRS", "PGSERVICE", "PGSERVICEFILE", "PGTZ", "PGOPTIONS", "PGMINPROTOCOLVERSION",
		"PGMAXPROTOCOLVERSION", "PGCHANNELBINDING", "PGREQUIREAUTH"} {
		t.Setenv(name, "nonsense")
		require.Equal(t, want, parse(), name)
	}
}
