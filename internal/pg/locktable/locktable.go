// Package locktable compares the size of a server's lock table with what a dump or its restore needs.
package locktable

import (
	"fmt"
	"strconv"
)

// SQL returns a Size for the current database as JSON.
const SQL = `SELECT json_build_object(
	'relations', (SELECT count(*) FROM pg_class WHERE relkind IN ('r', 'p', 'S') AND relpersistence <> 't' AND oid >= 16384),
	'perProcess', current_setting('max_locks_per_transaction')::int,
	'processes', (SELECT sum(current_setting(name)::int)
			FROM unnest('{max_connections,max_prepared_transactions,max_worker_processes,max_wal_senders}'::text[]) name)
		+ coalesce(current_setting('autovacuum_worker_slots', true), current_setting('autovacuum_max_workers'))::int)`

// Size describes a lock table, and the relations that must be locked at once, as pg_dump locks all that it dumps.
type Size struct {
	Relations  int
	PerProcess int // max_locks_per_transaction
	Processes  int
}

// Capacity returns the number of locks for which the table is sized.
func (t Size) Capacity() int { return t.PerProcess * t.Processes }

// IsTooSmall reports whether the locks of the relations would overfill the table.
func (t Size) IsTooSmall() bool { return t.Relations > t.Capacity() }

// IsCrowded reports whether the locks of the relations would leave less than half of the table to other sessions.
func (t Size) IsCrowded() bool { return 2*t.Relations > t.Capacity() }

// RemedyCommand returns the command that adds room for the relations to the lock tables of a cluster, once it is restarted.
func (t Size) RemedyCommand() string {
	return fmt.Sprintf("pgregent edit-config -p max_locks_per_transaction=%d", t.PerProcess+t.Relations/t.Processes+1)
}

// Enlargement returns the parameter that gives a server without autovacuum room for the locks of the relations.
//
// It adds processes that never start, because every other factor of the size is recorded in the WAL and in pg_control. From there it
// would reach the standbys, which pause their replay until they have the same value.
func (t Size) Enlargement(major int) map[string]string {
	name := "autovacuum_max_workers"
	if major >= 18 {
		name = "autovacuum_worker_slots"
	}
	const spareProcesses = 16
	return map[string]string{name: strconv.Itoa(t.Relations/t.PerProcess + spareProcesses)}
}
