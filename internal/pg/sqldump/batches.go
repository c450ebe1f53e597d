package sqldump

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/pgregent/pgregent/internal/pg/locktable"
)

const (
	// locksPerTable is an estimate that includes the table's indexes, sequences and TOAST table.
	locksPerTable = 6
	// batchesPerLockTable leaves most of the lock table to applications.
	batchesPerLockTable = 4 * locksPerTable

	// relationsSQL lists the relations of a role. Sequences come last, because most of them can only follow their table.
	relationsSQL = `SELECT oid FROM pg_class WHERE relowner = $1::regrole AND relkind IN ('r', 'p', 'f', 'v', 'm', 'S') ORDER BY relkind = 'S'`
	// batchSQL names relations, and keeps the names from passing to other relations.
	batchSQL = `SELECT oid::regclass, relkind FROM pg_class WHERE oid = ANY ($1::oid[]) ORDER BY relkind = 'S' FOR KEY SHARE`
)

// planBatches keeps the load from overfilling the lock table, which would make the statements of applications fail too.
//
// Only a new database is loaded in batches, because it can be closed to clients until it is complete. In an existing one, clients could
// write to the tables of the first batch, and a failure could then only lose their commits or leave a part of the tables. A staging
// schema does not help, because moving a table locks it too.
func (l *loader) planBatches(ctx context.Context) error {
	rows, err := query(ctx, l.first, locktable.SQL)
	if err != nil {
		return err
	}
	var locks locktable.Size
	if err := json.Unmarshal(rows[0][0], &locks); err != nil {
		return err
	}
	locks.Relations = locksPerTable * len(l.tables)
	if l.header.Database != "" && locks.IsCrowded() {
		l.batchSize = locks.Capacity() / batchesPerLockTable
	}
	together := 0
	for name, t := range l.tables {
		isCreated := l.Suffix == "" || t.Root == t.Name
		if isCreated && (l.batchSize == 0 || l.shared[name]) {
			together++
		}
	}
	if together <= locks.Capacity() {
		return nil
	}
	locks.Relations = locksPerTable * together
	return fmt.Errorf("one transaction must load %d tables, but max_locks_per_transaction allows for %d locks; run `%s` and "+
		"`pgregent restart --rolling --pending`, and repeat the load", together, locks.Capacity(), locks.RemedyCommand())
}

// commitFullBatch starts a new transaction in the current session if the next statement would exceed the batch.
func (l *loader) commitFullBatch(ctx context.Context, next statement) error {
	l.batched++
	isFull := l.batchSize > 0 && l.batched > l.batchSize
	if !isFull || l.current == nil || next.kind == "BLOBS" { // A commit would close the large object that is being written.
		return nil
	}
	l.batched = 0
	if err := exec(ctx, l.current.PgConn, "COMMIT AND CHAIN"); err != nil {
		return err
	}
	return l.checkSchemas(ctx)
}

// reassignInBatches gives the relations of the stand-ins to their owners, because REASSIGN OWNED would lock all of them at once. It
// first closes the database to clients, who would lose their commits if the load failed. The load's last statement opens it again.
func (l *loader) reassignInBatches(ctx context.Context) error {
	if err := l.commit(ctx); err != nil {
		return err
	}
	allowConnections := "ALTER DATABASE " + quote(l.Database) + " ALLOW_CONNECTIONS "
	if err := exec(ctx, l.first, allowConnections+"false"); err != nil {
		return err
	}
	l.final = append(l.final, statement{sql: allowConnections + "true"})
	err := exec(ctx, l.superuser.PgConn, `SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity
		WHERE datname = current_database() AND pid <> pg_backend_pid() AND usename !~ '^pgregent_load_'`)
	if err != nil {
		return err
	}
	for owner, s := range l.standIns {
		if owner == sharedOwner {
			continue
		}
		relations, err := query(ctx, l.superuser.PgConn, relationsSQL, s.role)
		if err != nil {
			return err
		}
		for batch := range slices.Chunk(slices.Concat(relations...), l.batchSize) {
			if err := l.reassignBatch(ctx, s, owner, batch); err != nil {
				return err
			}
		}
	}
	return nil
}

func (l *loader) reassignBatch(ctx context.Context, standIn *session, owner string, oids [][]byte) error {
	if err := l.begin(ctx, l.superuser, ""); err != nil {
		return err
	}
	rows, err := query(ctx, l.superuser.PgConn, batchSQL, "{"+string(bytes.Join(oids, []byte(",")))+"}")
	if err != nil {
		return err
	}
	for _, row := range rows {
		if err := exec(ctx, l.superuser.PgConn, "ALTER TABLE "+string(row[0])+" OWNER TO "+quote(owner)); err != nil {
			return err
		}
		if string(row[1]) != "S" {
			standIn.relations-- // reassign checks that none is missing.
		}
	}
	return l.commit(ctx)
}
