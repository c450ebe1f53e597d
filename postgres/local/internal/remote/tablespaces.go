package remote

import (
	"context"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/postgres"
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
	missing, err := in.client.QuerySource(ctx, from, 10*time.Second, missingTablespacesSQL)
	if err != nil {
		return fmt.Errorf("check the tablespaces of %s: %w", from.Name, err)
	}
	if missing != "" {
		return fmt.Errorf("source %s: %w: the files of %s are missing; mount the file system on %s",
			from.Name, postgres.ErrIncomplete, missing, from.Name)
	}
	return nil
}
