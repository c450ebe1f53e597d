package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/pgregent/pgregent/problem"
)

// UnwritableDirectories reports the main directories in which PostgreSQL may not create a file. A standby keeps running in
// that state for as long as it writes to existing files, and then fails at its promotion.
//
// It asks the kernel instead of creating a file, which would make a concurrent DROP TABLESPACE fail.
func (d *Dir) UnwritableDirectories(c Control) (found []problem.Problem) {
	names := []string{".", "base", "global", "pg_xact", "pg_wal", "pg_wal/archive_status"}
	tablespaces, _ := os.ReadDir(d.Join("pg_tblspc"))
	for _, t := range tablespaces {
		names = append(names, filepath.Join("pg_tblspc", t.Name(), c.versionDir()))
	}
	for _, name := range names {
		path := d.Join(name)
		err := checkWritable(path)
		p := problem.Problem{Code: problem.DirectoryUnwritable, Subject: name}
		switch {
		case errors.Is(err, fs.ErrPermission):
			quoted := "'" + strings.ReplaceAll(path, "'", `'\''`) + "'"
			p.Remedy = "run `chmod u+rwx " + quoted + "` on this member; if that fails, correct the directory's owner or attributes"
		case errors.Is(err, syscall.EROFS):
			p.Remedy = "check the kernel log, repair the file system, and mount it read-write"
		default: // DescribeMissingParts reports a directory that is unavailable.
			continue
		}
		p.Cause = fmt.Sprintf("PostgreSQL cannot create files in %s: %v", path, err)
		found = append(found, p)
	}
	return found
}
