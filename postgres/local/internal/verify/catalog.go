package verify

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// segmentPages is the number of pages in a full file of a relation.
const segmentPages = 1 << 30 / pageSize

// allOIDs selects every database or relation.
const allOIDs = "0"

type database struct {
	OID, Name string
	Closed    bool // it accepts no connections
}

type relation struct {
	OID, Name   string
	DatabaseOID string // of the database in whose catalog it was found
	Path        string // of the first segment, relative to the data directory
	// MayBeOrphaned is set for a file that was found without the catalog, and that initdb has not created.
	MayBeOrphaned bool
}

// locateBlock returns the file and the byte offset of a block.
func (rel relation) locateBlock(block uint32) (path string, offset int64) {
	path = rel.Path
	if segment := block / segmentPages; segment > 0 {
		path = fmt.Sprintf("%s.%d", path, segment)
	}
	return path, int64(block%segmentPages) * pageSize
}

const (
	// DROP DATABASE removes the files before it commits. It first sets datconnlimit to -2.
	databasesSQL = `SELECT json_agg(json_build_object('OID', oid, 'Name', datname, 'Closed', NOT datallowconn) ORDER BY oid)
		FROM pg_database WHERE datconnlimit <> -2 AND $1::oid IN (0, oid)`

	// pg_relation_filepath does not lock the relation.
	relationsSQL = `SELECT json_agg(json_build_object('OID', oid, 'DatabaseOID', $1::oid, 'Path', path,
			'Name', format('%s in database %I', oid::regclass, current_database())) ORDER BY oid)
		FROM pg_class, pg_relation_filepath(oid) path
		WHERE relpersistence = 'p' AND path IS NOT NULL AND $2::oid IN (0, oid)`

	// filesSQL stands in for the catalog of a database that accepts no connections, such as template0. A dropped relation
	// leaves an empty file until the next checkpoint, and an unlogged one has an init fork.
	filesSQL = `SELECT json_agg(json_build_object('OID', file, 'DatabaseOID', d.oid, 'Path', dir || file,
			'Name', format('database %I', datname), 'MayBeOrphaned', file::oid >= 16384) ORDER BY file)
		FROM pg_database d, pg_tablespace t, pg_control_system(),
			format('%s/%s/', CASE spcname WHEN 'pg_default' THEN 'base' ELSE format('pg_tblspc/%s/PG_%s_%s', t.oid,
				current_setting('server_version_num')::int / 10000, catalog_version_no) END, d.oid) dir,
			pg_ls_dir(dir, true, false) file
		WHERE d.oid = $1 AND $2::text IN ('0', file) AND file ~ '^[0-9]+$' AND (pg_stat_file(dir || file, true)).size > 0
			AND (pg_stat_file(dir || file || '_init', true)).size IS NULL`
)

func queryList[T any](ctx context.Context, s *session, sql string, args ...any) (list []T, err error) {
	text, err := s.queryValue(ctx, sql, args...)
	if len(text) > 0 {
		err = json.Unmarshal(text, &list)
	}
	return list, err
}

// listRelations returns the relations of a database, or only the one with the given OID. A dropped database has none.
func (r *verificationRun) listRelations(ctx context.Context, databaseOID, oid string) ([]relation, error) {
	// A connection fails while the database is being dropped, renamed or moved.
	const attempts, backoff = 3, 500 * time.Millisecond
	for attempt := 1; ; attempt++ {
		found, err := queryList[database](ctx, r.local, databasesSQL, databaseOID)
		if len(found) == 0 {
			return nil, err
		}
		list, err := r.readLocalOrPeerCatalog(ctx, found[0], oid)
		if err == nil || attempt == attempts {
			return list, err
		}
		if err := osproc.Sleep(ctx, backoff); err != nil {
			return nil, err
		}
	}
}

// readLocalOrPeerCatalog reads the local catalog. It turns to a peer if that fails, because the catalog may be what is
// damaged.
func (r *verificationRun) readLocalOrPeerCatalog(ctx context.Context, db database, oid string) ([]relation, error) {
	list, err := r.readCatalog(ctx, r.local, db, oid)
	if conclusive := err == nil && !db.Closed; conclusive || len(r.peers) == 0 {
		return list, err
	}
	peer := r.peers[0].session
	if confirming := oid != allOIDs; confirming {
		// The caller is checking whether one relation still exists. Let the peer catch up, so that it does not list a
		// relation that has been dropped here.
		if err := peer.awaitCatchUpWith(ctx, r.local, awaitTimeout); err != nil {
			return nil, err
		}
	}
	theirs, err := r.readCatalog(ctx, peer, db, oid)
	if err != nil {
		return nil, err
	}
	listed := map[string]bool{}
	for _, rel := range list {
		listed[rel.Path] = true
	}
	theirs = slices.DeleteFunc(theirs, func(rel relation) bool { return listed[rel.Path] })
	if len(theirs) == 0 {
		return list, nil
	}
	// Let the local server catch up with the peer. Otherwise a relation that the peer has just created would be
	// reported as missing here.
	if err := r.local.awaitCatchUpWith(ctx, peer, awaitTimeout); err != nil {
		return nil, err
	}
	return append(list, theirs...), nil
}

func (r *verificationRun) readCatalog(ctx context.Context, on *session, db database, oid string) ([]relation, error) {
	if db.Closed {
		return queryList[relation](ctx, on, filesSQL, db.OID, oid)
	}
	// This session is brief, because DROP DATABASE and CREATE DATABASE wait for it.
	s, err := r.connect(ctx, on.source, db.Name)
	if err != nil {
		return nil, err
	}
	defer pgsql.Close(s.conn)
	return queryList[relation](ctx, s, relationsSQL, db.OID, oid)
}

// isInCatalog reports whether the relation still exists and has the same file.
func (r *verificationRun) isInCatalog(ctx context.Context, rel relation) (bool, error) {
	list, err := r.listRelations(ctx, rel.DatabaseOID, rel.OID)
	return slices.ContainsFunc(list, func(now relation) bool { return now.Path == rel.Path }), err
}
