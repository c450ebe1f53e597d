package upgrade

import (
	"context"
	"fmt"
	"slices"
)

// serverInventory lists what a running server contains and needs.
type serverInventory struct {
	Databases      []string `json:"databases"` // those that allow connections
	Closed         []string `json:"closed"`    // the other databases, except template0
	Prepared       []string `json:"prepared"`  // prepared transactions that are not about to end
	Origins        []string `json:"origins"`   // replication origins without a subscription
	Archiving      bool     `json:"archiving"`
	ArchiveCommand string   `json:"archive_command"`
	RestoreCommand string   `json:"restore_command"`
	HBAFile        string   `json:"hba_file"`

	slots       []logicalSlot
	extensions  []string
	libraries   []string // of functions and output plugins
	catalogSize uint64   // of all databases, in bytes
}

// databasesSQL lists the databases that allow connections. An interrupted DROP DATABASE leaves datconnlimit at -2.
const databasesSQL = "SELECT json_agg(datname ORDER BY oid) FROM pg_database WHERE datallowconn AND datconnlimit <> -2"

const inventorySQL = `SELECT json_build_object(
	'databases', (` + databasesSQL + `),
	'closed', (SELECT json_agg(datname) FROM pg_database WHERE (NOT datallowconn OR datconnlimit = -2) AND datname <> 'template0'),
	'prepared', (SELECT json_agg(quote_literal(gid)) FROM pg_prepared_xacts WHERE prepared < now() - interval '1 second'),
	'origins', (SELECT json_agg(roname) FROM pg_replication_origin WHERE roname !~ '^pg_[0-9]'),
	'archiving', current_setting('archive_mode') <> 'off',
	'archive_command', current_setting('archive_command'), 'restore_command', current_setting('restore_command'),
	'hba_file', current_setting('hba_file'))`

// databaseInventorySQL omits the size of large objects, which are linked like user tables.
const databaseInventorySQL = `SELECT json_build_object(
	'extensions', (SELECT json_agg(extname) FROM pg_extension),
	'libraries', (SELECT json_agg(DISTINCT probin) FROM pg_proc
		WHERE oid >= 16384 AND prolang = (SELECT oid FROM pg_language WHERE lanname = 'c')),
	'size', (SELECT sum(pg_total_relation_size(oid)) FROM pg_class
		WHERE relnamespace = 'pg_catalog'::regnamespace AND relkind = 'r' AND relname <> 'pg_largeobject'))`

func (u *Upgrader) takeInventory(ctx context.Context) (inv serverInventory, err error) {
	connect := u.Client.LocalConnector(nil)
	if err := connect.QueryJSON(ctx, "", &inv, inventorySQL); err != nil {
		return inv, fmt.Errorf("list the databases: %w", err)
	}
	for _, database := range inv.Databases {
		var found struct {
			Extensions, Libraries []string
			Size                  uint64
		}
		if err := connect.QueryJSON(ctx, database, &found, databaseInventorySQL); err != nil {
			return inv, fmt.Errorf("list the extensions of database %s: %w", database, err)
		}
		inv.extensions = append(inv.extensions, found.Extensions...)
		inv.libraries = append(inv.libraries, found.Libraries...)
		inv.catalogSize += found.Size
	}
	if inv.slots, err = queryLogicalSlots(ctx, connect); err != nil {
		return inv, err
	}
	for _, slot := range inv.slots {
		inv.libraries = append(inv.libraries, slot.Plugin)
	}
	inv.extensions = slices.Compact(slices.Sorted(slices.Values(inv.extensions)))
	inv.libraries = slices.Compact(slices.Sorted(slices.Values(inv.libraries)))
	return inv, nil
}
