package remote

import (
	"context"
	"fmt"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// missingTablespacesSQL lists the tablespaces whose version directory the server cannot find. It needs only the
// privileges that pg_rewind needs.
const missingTablespacesSQL = `SELECT string_agg(format('tablespace %I (pg_tblspc/%s)', spcname, oid), ', ' ORDER BY oid)
	FROM pg_catalog.pg_tablespace
	WHERE spcname NOT IN ('pg_default', 'pg_global') AND (pg_catalog.pg_stat_file(format('pg_tblspc/%s/PG_%s_%s', oid,
		current_setting('server_version_num')::int / 10000,
		(SELECT catalog_version_no FROM pg_catalog.pg_control_system())), true)).isdir IS NOT TRUE`

// CheckTablespaces returns ErrIncomplete if the source lacks a tablespace, and another error if it cannot be asked.
func (in *Inspector) CheckTablespaces(ctx context.Context, from postgres.Source) error {
	ctx, cancel := context.WithTimeout(ctx, pgclient.QueryTimeout)
	defer cancel()
	conn, err := in.client.Connect(ctx, pgclient.Target{Host: from.Host, Port: from.Port, Account: pgclient.Rewind,
		Params: map[string]string{"statement_timeout": "10000"}})
	if err != nil {
		return fmt.Errorf("check the tablespaces of %s: %w", from.Name, err)
	}
	defer pgsql.Close(conn)
	missing, err := pgsql.QueryText(ctx, conn, missingTablespacesSQL)
	if err != nil {
		return fmt.Errorf("check the tablespaces of %s: %w", from.Name, err)
	}
	if missing != "" {
		return fmt.Errorf("source %s: %w: the files of %s are missing; mount the file system on %s",
			from.Name, postgres.ErrIncomplete, missing, from.Name)
	}
	return nil
}
