package local

import (
	"bytes"
	"path/filepath"

	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/wal"
)

// isLeftoverTarget reports whether the recovery target in postgresql.auto.conf of the stopped standby in dir is a
// leftover, for example of pg_createsubscriber or ALTER SYSTEM, and not that of a restore in progress. The caller has
// found neither recovery.signal nor backup_label. Configure removes a leftover.
func isLeftoverTarget(dir string, c control, parameters map[string]string) bool {
	// pgregent and Patroni pass cluster_name on the command line, so the server last ran as an ordinary member.
	// Backups omit postmaster.opts, and a restore that pgregent runs is recorded in standby.signal.
	options, _ := fsutil.ReadHead(filepath.Join(dir, "postmaster.opts"), fsutil.SmallFile)
	if bytes.Contains(options, []byte(`"--cluster_name=`)) {
		return true
	}
	// Recovery cannot have passed its own target.
	target, err := wal.ParseLSN(parameters["recovery_target_lsn"])
	return err == nil && target < c.redo
}
