package copies

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/local/internal/walrecord"
)

// FindDrop implements feature.Copier. The WAL names neither tables nor databases, and a table's OID and files can change, so a
// temporary copy replays the WAL and is asked before and after each record that may drop anything. That misses a partitioned
// table without partitions, which has no files and no rows.
func (c *Copier) FindDrop(ctx context.Context, repo backup.Repository, r backup.Recovery, database, name string,
	progress func(string)) (drop feature.Drop, err error) {
	defer fsutil.WrapError(&err, "find the drop of "+name)
	mayBeDatabase := database == "" || database == name
	database = cmp.Or(database, "postgres")
	err = c.withNew(ctx, "search-"+rand.Text(), func(ctx context.Context, in *instance) (keep bool, err error) {
		in.record.Purpose, in.record.Recovery = feature.PurposeTest, r
		p, err := c.restoreAndStart(ctx, in, repo, progress)
		if err != nil {
			return false, err
		}
		defer p.archive.close()
		for {
			record, err := p.next()
			if errors.Is(err, io.EOF) {
				drop.At = cmp.Or(drop.At, p.lastCommit, r.Backup.StoppedAt)
				return false, nil
			}
			if err != nil {
				return false, err
			}
			var dropsTable, dropsDatabase bool
			completion, _ := record.Completion(r.Backup.Major)
			switch isConsistent := record.Start >= r.Backup.Stop.LSN; {
			case isConsistent && completion.MayDropTable:
				dropsTable, err = p.acceptAndCheckDrop(ctx, record, database, name)
			case isConsistent && record.MayInvalidateDatabase(r.Backup.Major):
				var invalidated string
				invalidated, dropsTable, err = p.acceptAndCheckInvalidation(ctx, record, database, name)
				dropsDatabase = mayBeDatabase && invalidated == name
			default:
				err = p.accept(ctx, record)
			}
			if err != nil {
				return false, err
			}
			if dropsTable || dropsDatabase {
				drop = feature.Drop{Target: backup.Target{LSN: record.Start, Timeline: r.Target.Timeline}, IsDatabase: dropsDatabase}
			}
			// The first record of DROP DATABASE has no time. The next commit is that command's, or happens while it runs.
			if drop.Target.LSN != 0 && drop.At.IsZero() {
				drop.At = completion.Time
			}
		}
	})
	if err == nil && drop.Target.LSN == 0 {
		return feature.Drop{}, fmt.Errorf("a drop after backup %s was %w", r.Backup.Label, backup.ErrNotFound)
	}
	return drop, err
}

// acceptAndCheckInvalidation accepts an update of pg_database. It returns the database whose drop begins with that record, or "",
// and reports whether the given table is in it.
func (p *replayer) acceptAndCheckInvalidation(ctx context.Context, update walrecord.Record, database, table string) (
	invalidated string, dropsTable bool, err error) {
	oid, err := p.findTable(ctx, database, table)
	if err != nil {
		return "", false, err
	}
	before, err := p.in.server.Load().databaseStates(ctx)
	if err != nil {
		return "", false, err
	}
	if err := p.accept(ctx, update); err != nil {
		return "", false, err
	}
	if err := p.catchUp(ctx); err != nil {
		return "", false, err
	}
	after, err := p.in.server.Load().databaseStates(ctx)
	for i := range min(len(before), len(after)) { // The record adds no row and removes none.
		if after[i].IsInvalid && !before[i].IsInvalid {
			invalidated = after[i].Name
		}
	}
	return invalidated, oid != "" && invalidated == database, err
}

// findTable returns the OID of a table as of the last accepted record, or "" if there is none.
func (p *replayer) findTable(ctx context.Context, database, table string) (oid string, err error) {
	oid, err = p.query(ctx, database, "SELECT pg_catalog.to_regclass($1)::pg_catalog.oid", table)
	// The name of a database need not be valid as that of a table. It may have a space, or several dots.
	if slices.Contains([]string{"42602", "42601", "0A000"}, pgsql.SQLState(err)) {
		return "", nil
	}
	return oid, err
}

// acceptAndCheckDrop accepts a commit, and reports whether it drops the table that has the given name before it.
func (p *replayer) acceptAndCheckDrop(ctx context.Context, commit walrecord.Record, database, table string) (bool, error) {
	oid, err := p.findTable(ctx, database, table)
	if err != nil {
		return false, err
	}
	if err := p.accept(ctx, commit); err != nil || oid == "" {
		return false, err
	}
	remaining, err := p.query(ctx, database, "SELECT oid FROM pg_catalog.pg_class WHERE oid OPERATOR(pg_catalog.=) $1::pg_catalog.oid", oid)
	return remaining == "", err
}

// query returns a value from the copy as of the last accepted record. It returns "" if the database does not exist then.
func (p *replayer) query(ctx context.Context, database, sql, arg string) (string, error) {
	if err := p.catchUp(ctx); err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, pgclient.QueryTimeout)
	defer cancel()
	conn, err := p.in.server.Load().connectWithUserPath(ctx, database)
	if pgsql.IsMissingDatabase(err) || isClosedDatabase(err) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	defer pgsql.Close(conn)
	return pgsql.QueryText(ctx, conn, sql, arg)
}
