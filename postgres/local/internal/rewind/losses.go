package rewind

import (
	"context"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/internal/pg/startblock"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/wal"
)

// pg_rewind deletes every file that its source lacks, and truncates every relation file that is shorter there. It
// assumes that the WAL since the fork explains the difference. If the source has lost a file instead, pg_rewind destroys
// what may be the last copy. The WAL explains a difference in two cases:
//
//   - The source's catalog lacks the relation or database. Either the source has dropped it, or it was created here
//     after the fork.
//   - The relation has grown here, so that every page to be removed was written after the fork.

// lostFile is a local file of which a rewind would remove content that the WAL does not explain.
type lostFile struct {
	path       string // relative to the data directory
	isRelation bool
	truncated  bool // the source has a shorter file, as it also does after VACUUM
	missing    bool // the source lacks the file although its catalog has the relation, so the source is damaged
}

// transientPaths lists the entries of a data directory that describe one run or one backup of a server, and pg_wal,
// whose diverged part is preserved separately.
var transientPaths = []string{
	"pg_wal", "pg_dynshmem", "pg_logical", "pg_notify", "pg_replslot", "pg_serial", "pg_snapshots", "pg_stat",
	"pg_stat_tmp", "pg_subtrans", "postmaster.pid", "postmaster.opts", "standby.signal", "current_logfiles",
	"backup_label.old", "backup_manifest", "tablespace_map.old", startblock.File, datadir.DecodingGateFile, datadir.DecodingGateDir,
}

// These queries need only the privileges that pg_rewind needs.
const (
	fileSizesSQL = `SELECT coalesce(json_object_agg(name, size), '{}')
		FROM pg_catalog.pg_ls_dir($1, true, false) name, pg_catalog.pg_stat_file($1 || '/' || name, true)
		WHERE size IS NOT NULL`
	databasesSQL = `SELECT json_object_agg(oid, datname) FROM pg_catalog.pg_database`
	filenodesSQL = `SELECT json_object_agg(node, pg_catalog.pg_filenode_relation($1::oid, node) IS NOT NULL)
		FROM unnest($2::oid[]) node`
)

// fileComparison compares the local files with those of a source.
type fileComparison struct {
	*Rewinder
	from      postgres.Source
	control   datadir.Control
	fork      wal.LSN
	conn      *pgconn.PgConn
	databases map[string]string // the source's database names by OID
	losses    []lostFile
}

// findFilesLostByRewind lists what a rewind would remove without an explanation, outside the directory logDir.
func (r *Rewinder) findFilesLostByRewind(ctx context.Context, from postgres.Source, control datadir.Control, fork wal.LSN,
	logDir string) (_ []lostFile, err error) {
	c := fileComparison{Rewinder: r, from: from, control: control, fork: fork}
	if c.conn, err = c.connect(ctx, ""); err != nil {
		return nil, err
	}
	defer pgsql.Close(c.conn)
	if err := queryJSON(ctx, c.conn, &c.databases, databasesSQL); err != nil {
		return nil, err
	}
	skip := func(path string) bool {
		transient := slices.Contains(transientPaths, path) || filepath.Base(path) == "pg_internal.init"
		return transient || path == logDir
	}
	err = r.dir.WalkFiles(skip, func(dir string, files []fs.FileInfo) error { return c.compareDir(ctx, dir, files) })
	return c.losses, err
}

func (c *fileComparison) compareDir(ctx context.Context, dir string, files []fs.FileInfo) error {
	db, holdsRelations := datadir.ParseDatabaseDir(dir, c.control)
	databaseIsGone := db.Database != "" && c.databases[db.Database] == ""
	if len(files) == 0 || holdsRelations && databaseIsGone {
		return nil
	}
	var sourceSizes map[string]int64
	if err := queryJSON(ctx, c.conn, &sourceSizes, fileSizesSQL, dir); err != nil {
		return err
	}
	var names, filenodes []string // of the relation files that would lose pages
	for _, f := range files {
		size, onSource := sourceSizes[f.Name()]
		if onSource && size >= f.Size() {
			continue
		}
		switch relation, ok := c.dir.ParseRelationFile(dir, f.Name()); {
		case holdsRelations && ok:
			if relation.Logged && relation.Fork == "" { // PostgreSQL rebuilds the other forks.
				names = append(names, f.Name())
				filenodes = append(filenodes, relation.Filenode)
			}
		case !onSource:
			c.losses = append(c.losses, lostFile{path: filepath.Join(dir, f.Name())})
		}
	}
	if len(names) == 0 {
		return nil
	}
	inCatalog, err := c.filenodesInSourceCatalog(ctx, db, filenodes)
	if err != nil {
		c.log.WarnContext(ctx, "failed to query the catalog of the rewind source; files of dropped relations are preserved too",
			"source", c.from.Name, "database", c.databases[db.Database], "error", err)
	}
	for i, name := range names {
		exists, known := inCatalog[filenodes[i]]
		if known && !exists {
			continue
		}
		size, onSource := sourceSizes[name]
		if _, hasFirstSegment := sourceSizes[filenodes[i]]; hasFirstSegment {
			older, err := datadir.FindPageLSN(ctx, c.dir.Join(dir, name), size, func(lsn wal.LSN) bool { return lsn <= c.fork })
			if err != nil {
				return err
			}
			if older == 0 {
				continue
			}
		}
		c.losses = append(c.losses, lostFile{path: filepath.Join(dir, name), isRelation: true, truncated: onSource,
			missing: exists && !onSource})
	}
	return nil
}

// filenodesInSourceCatalog reports for each filenode whether the source's catalog has it. The caller lists the source's
// files first, so that a relation that is dropped meanwhile does not appear to have lost its file.
func (c *fileComparison) filenodesInSourceCatalog(ctx context.Context, db datadir.DatabaseDir, filenodes []string) (map[string]bool, error) {
	conn, err := c.connect(ctx, c.databases[db.Database])
	if err != nil {
		return nil, err
	}
	defer pgsql.Close(conn)
	var found map[string]bool
	err = queryJSON(ctx, conn, &found, filenodesSQL, db.Tablespace, "{"+strings.Join(filenodes, ",")+"}")
	return found, err
}

func (c *fileComparison) connect(ctx context.Context, database string) (*pgconn.PgConn, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	return c.client.Connect(ctx, pgclient.Target{Host: c.from.Host, Port: c.from.Port, Account: pgclient.Rewind,
		Database: database})
}

// queryTimeout allows for a directory with a million files.
const queryTimeout = 2 * time.Minute

func queryJSON(ctx context.Context, conn *pgconn.PgConn, result any, sql string, args ...string) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	if err := pgsql.QueryJSON(ctx, conn, result, sql, args...); err != nil {
		return fmt.Errorf("compare the local files with the source's: %w", err)
	}
	return nil
}
