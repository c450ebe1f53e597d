package copies

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/local/internal/op"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/local/internal/walrecord"
)

// FindDrop implements backup.Copier. The WAL does not name the table, and its OID and files can change, so a temporary copy
// replays the WAL and is asked before and after each commit that drops anything. That misses a partitioned table without
// partitions, which has no files and no rows.
func (c *Copier) FindDrop(ctx context.Context, repo backup.Repository, r backup.Recovery, database, table string,
	progress func(string)) (target backup.Target, at time.Time, err error) {
	defer op.WrapError(&err, "find the drop of table "+table)
	database = cmp.Or(database, c.cfg.Database)
	err = c.withNew(ctx, "search-"+rand.Text(), func(ctx context.Context, in *instance) (keep bool, err error) {
		in.record.Purpose, in.record.Recovery = backup.PurposeTest, r
		p, err := c.restoreAndStart(ctx, in, repo, progress)
		if err != nil {
			return false, err
		}
		defer p.archive.close()
		for {
			record, err := p.next()
			if errors.Is(err, io.EOF) {
				return false, nil
			}
			if err != nil {
				return false, err
			}
			dropped := false
			completion, _ := record.Completion(r.Backup.Major)
			if completion.MayDropTable && record.Start >= r.Backup.Stop.LSN {
				dropped, err = p.acceptAndCheckDrop(ctx, record, database, table)
			} else {
				err = p.accept(ctx, record)
			}
			if err != nil {
				return false, err
			}
			if dropped {
				target, at = backup.Target{LSN: record.Start, Timeline: r.Target.Timeline}, completion.Time
			}
		}
	})
	if err == nil && at.IsZero() {
		err = fmt.Errorf("a drop after backup %s was %w", r.Backup.Label, backup.ErrNotFound)
	}
	return target, at, err
}

// acceptAndCheckDrop accepts a commit, and reports whether it drops the table that has the given name before it.
func (p *replayer) acceptAndCheckDrop(ctx context.Context, commit walrecord.Record, database, table string) (bool, error) {
	oid, err := p.query(ctx, database, "SELECT pg_catalog.to_regclass($1)::pg_catalog.oid", table)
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
	if isMissingDatabase(err) || isClosedDatabase(err) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	defer pgsql.Close(conn)
	return pgsql.QueryText(ctx, conn, sql, arg)
}
