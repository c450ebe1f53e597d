package daemon

import (
	"path/filepath"

	"github.com/pgregent/pgregent/postgres/backup/pgbackrest"
)

// newBackupTool returns the member's pgBackRest, which need not be installed until backups are enabled.
func (d *daemon) newBackupTool() *pgbackrest.Tool {
	paths := d.postgres.Paths()
	return pgbackrest.New(pgbackrest.Config{
		Dir:        filepath.Join(paths.StateDir, "pgbackrest"),
		DataDir:    paths.DataDir,
		ConnParams: d.postgres.SuperuserConnParams,
		Log:        d.log,
	})
}
