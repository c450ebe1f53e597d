package local

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// A data directory is incomplete when a part of it that lives on another file system is unavailable, usually because
// that file system is not mounted. PostgreSQL starts without a tablespace and only logs it. Replay then creates the
// missing directories in the mount point, and pg_basebackup and pg_rewind take the tablespace for empty (hazard D8).

// dropTablespaceDelay is the time allowed for DROP TABLESPACE to remove the link after it has removed the directory.
const dropTablespaceDelay = 200 * time.Millisecond

// missingParts describes the unavailable parts of the data directory dir. It returns "" if there are none.
func missingParts(dir string, c control) string {
	missing := missingTablespaces(dir, c)
	if len(missing) > 0 && fsutil.Exists(filepath.Join(dir, "postmaster.pid")) {
		time.Sleep(dropTablespaceDelay)
		missing = missingTablespaces(dir, c)
	}
	if why := missingWAL(dir, c); why != "" {
		missing = append(missing, why)
	}
	// These directories are never empty in a cluster. Administrators sometimes move them and leave a link.
	for _, name := range []string{"base", "pg_xact", "pg_multixact"} {
		if why := brokenLink(dir, name, false); why != "" {
			missing = append(missing, why)
		}
	}
	for _, name := range fsutil.SymlinksIn(filepath.Join(dir, "base")) {
		mayBeEmpty := name == "pgsql_tmp"
		if why := brokenLink(dir, filepath.Join("base", name), mayBeEmpty); why != "" {
			missing = append(missing, why)
		}
	}
	if base := filepath.Join(dir, "base"); !fsutil.IsSymlink(base) && fsutil.Exists(base) && fsutil.HasNoContent(base) {
		missing = append(missing, base+" is empty")
	}
	return strings.Join(missing, "; ")
}

// missingTablespaces describes each tablespace link that does not lead to this cluster's version directory.
func missingTablespaces(dir string, c control) []string {
	var missing []string
	version := fmt.Sprintf("PG_%d_%d", c.CatalogMajor, c.catalogVersion)
	for _, oid := range fsutil.SymlinksIn(filepath.Join(dir, "pg_tblspc")) {
		link := filepath.Join(dir, "pg_tblspc", oid)
		location, ok := fsutil.LinkTarget(link)
		isOID := strings.Trim(oid, "0123456789") == ""
		if !ok || !isOID {
			continue
		}
		if _, err := os.Stat(filepath.Join(link, version)); err != nil {
			missing = append(missing, fmt.Sprintf("tablespace %s: %s: %v", oid, filepath.Join(location, version),
				fsutil.Cause(err)))
		}
	}
	return missing
}

// missingWAL describes a pg_wal link that leads to no WAL. The pg_wal of a backup may be empty before its recovery.
func missingWAL(dir string, c control) string {
	isBackup := c.BackupLabel || c.Restore.Prepared
	return brokenLink(dir, "pg_wal", isBackup)
}

// brokenLink describes the link dir/name if its target is unavailable, or is empty and must not be. It returns "" for
// anything that is not a link.
func brokenLink(dir, name string, mayBeEmpty bool) string {
	link := filepath.Join(dir, name)
	target, ok := fsutil.LinkTarget(link)
	if !ok {
		return ""
	}
	if _, err := os.Stat(link); err != nil {
		return fmt.Sprintf("%s: %s: %v", name, target, fsutil.Cause(err))
	}
	if !mayBeEmpty && fsutil.HasNoContent(link) {
		return fmt.Sprintf("%s: %s is empty", name, target)
	}
	return ""
}

// mustBeComplete returns ErrIncomplete if a part of the data directory dir is unavailable.
func mustBeComplete(dir string, c control) error {
	if missing := missingParts(dir, c); missing != "" {
		return fmt.Errorf("%w: %s", postgres.ErrIncomplete, missing)
	}
	return nil
}

// missingTablespacesSQL lists the tablespaces whose version directory the server cannot find. It needs only the
// privileges that pg_rewind needs.
const missingTablespacesSQL = `SELECT string_agg(format('tablespace %I (pg_tblspc/%s)', spcname, oid), ', ' ORDER BY oid)
	FROM pg_catalog.pg_tablespace
	WHERE spcname NOT IN ('pg_default', 'pg_global') AND (pg_catalog.pg_stat_file(format('pg_tblspc/%s/PG_%s_%s', oid,
		current_setting('server_version_num')::int / 10000,
		(SELECT catalog_version_no FROM pg_catalog.pg_control_system())), true)).isdir IS NOT TRUE`

// checkSourceComplete returns ErrIncomplete if the source lacks a tablespace, and another error if it cannot be asked.
func (s *Server) checkSourceComplete(ctx context.Context, from postgres.Source) error {
	conn, err := s.connect(ctx, target{host: from.Host, port: from.Port, account: rewind,
		params: map[string]string{"statement_timeout": "10000"}})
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

// checkCopyComplete checks a new copy in dir before it replaces the data directory. It catches an incomplete source
// that accepts only replication connections, which checkSourceComplete cannot ask.
func (s *Server) checkCopyComplete(dir string) error {
	c, err := s.controlOf(dir)
	if err == nil {
		err = mustBeComplete(dir, c)
	}
	if err != nil {
		return fmt.Errorf("the new copy is unusable; check the file systems of its source: %w", err)
	}
	return nil
}
