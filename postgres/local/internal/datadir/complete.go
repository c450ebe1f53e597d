package datadir

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// A data directory is incomplete when a part of it that lives on another file system is unavailable, usually because
// that file system is not mounted. PostgreSQL starts without a tablespace and only logs it. Replay then creates the
// missing directories in the mount point, and pg_basebackup and pg_rewind take the tablespace for empty (hazard D8).
// See test/upstream/unmounted-tablespace-looks-empty.sh.

// dropTablespaceDelay is the time allowed for DROP TABLESPACE to remove the link after it has removed the directory.
const dropTablespaceDelay = 200 * time.Millisecond

// DescribeMissingParts describes the unavailable parts of the data directory dir. It returns "" if there are none.
func DescribeMissingParts(dir string, c Control) string {
	missing := missingTablespaces(dir, c)
	if len(missing) > 0 && fsutil.Exists(filepath.Join(dir, "postmaster.pid")) {
		time.Sleep(dropTablespaceDelay)
		missing = missingTablespaces(dir, c)
	}
	if why := DescribeBrokenWALLink(dir, c); why != "" {
		missing = append(missing, why)
	}
	// These directories are never empty in a cluster. Administrators sometimes move them and leave a link.
	for _, name := range []string{"base", "pg_xact", "pg_multixact"} {
		if why := describeBrokenLink(dir, name, false); why != "" {
			missing = append(missing, why)
		}
	}
	for _, name := range fsutil.SymlinksIn(filepath.Join(dir, "base")) {
		mayBeEmpty := name == "pgsql_tmp"
		if why := describeBrokenLink(dir, filepath.Join("base", name), mayBeEmpty); why != "" {
			missing = append(missing, why)
		}
	}
	if base := filepath.Join(dir, "base"); !fsutil.IsSymlink(base) && fsutil.Exists(base) && fsutil.IsEmptyExcept(base) {
		missing = append(missing, base+" is empty")
	}
	return strings.Join(missing, "; ")
}

// missingTablespaces describes each tablespace link that does not lead to this cluster's version directory.
func missingTablespaces(dir string, c Control) []string {
	var missing []string
	version := c.versionDir()
	for _, oid := range fsutil.SymlinksIn(filepath.Join(dir, "pg_tblspc")) {
		link := filepath.Join(dir, "pg_tblspc", oid)
		location, ok := fsutil.LinkTarget(link)
		isOID := strings.Trim(oid, "0123456789") == ""
		if !ok || !isOID {
			continue
		}
		if _, err := os.Stat(filepath.Join(link, version)); err != nil {
			missing = append(missing, fmt.Sprintf("tablespace %s: %s: %v", oid, filepath.Join(location, version),
				fsutil.StripPathFromError(err)))
		}
	}
	return missing
}

// DescribeBrokenWALLink describes a pg_wal link whose target has no WAL. The pg_wal of a backup may be empty before its
// recovery.
func DescribeBrokenWALLink(dir string, c Control) string {
	isBackup := c.BackupLabel || c.Restore.Prepared
	return describeBrokenLink(dir, "pg_wal", isBackup)
}

// describeBrokenLink describes the link dir/name if its target is unavailable, or is empty and must not be. It returns
// "" for anything that is not a link.
func describeBrokenLink(dir, name string, mayBeEmpty bool) string {
	link := filepath.Join(dir, name)
	target, ok := fsutil.LinkTarget(link)
	if !ok {
		return ""
	}
	if _, err := os.Stat(link); err != nil {
		return fmt.Sprintf("%s: %s: %v", name, target, fsutil.StripPathFromError(err))
	}
	if !mayBeEmpty && fsutil.IsEmptyExcept(link) {
		return fmt.Sprintf("%s: %s is empty", name, target)
	}
	return ""
}

// CheckComplete returns ErrIncomplete if a part of the data directory dir is unavailable.
func CheckComplete(dir string, c Control) error {
	if missing := DescribeMissingParts(dir, c); missing != "" {
		return fmt.Errorf("%w: %s", postgres.ErrIncomplete, missing)
	}
	return nil
}
