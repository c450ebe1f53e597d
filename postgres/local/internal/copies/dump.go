package copies

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/pgregent/pgregent/postgres/local/internal/op"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/local/internal/programs"
)

// dumpPlan describes the tables of a dump. All names are quoted for SQL.
type dumpPlan struct {
	Tables  []string `json:"tables"` // including partitions
	Schemas []string `json:"schemas"`
	// ForeignKeys and Views belong to other relations and depend on the tables. DROP TABLE CASCADE removes them.
	ForeignKeys []string `json:"foreign_keys"`
	Views       []string `json:"views"`
}

const (
	resolveTableSQL = `SELECT oid FROM pg_catalog.pg_class WHERE oid OPERATOR(pg_catalog.=) pg_catalog.to_regclass($1)::pg_catalog.oid
		AND relkind OPERATOR(pg_catalog.=) ANY ('{r,p}'::pg_catalog."char"[])`

	// dumpPlanSQL takes an array of OIDs. With only pg_catalog in search_path, regclass prints the schema.
	dumpPlanSQL = `WITH RECURSIVE dumped(oid) AS (
		SELECT unnest($1::oid[]) UNION SELECT relid FROM unnest($1::oid[]) AS root, pg_partition_tree(root)
	), dependent(oid) AS (
		SELECT oid FROM dumped
		UNION SELECT ev_class FROM dependent JOIN pg_depend ON refobjid = dependent.oid JOIN pg_rewrite r ON r.oid = objid
		WHERE classid = 'pg_rewrite'::regclass AND refclassid = 'pg_class'::regclass AND ev_type = '1'
	) SELECT json_build_object(
		'tables', (SELECT json_agg(oid::regclass::text) FROM dumped),
		'schemas', (SELECT json_agg(DISTINCT relnamespace::regnamespace::text) FROM pg_class JOIN dumped USING (oid)),
		'foreign_keys', (SELECT json_agg(format('ALTER TABLE %s ADD CONSTRAINT %I %s;', conrelid::regclass, conname,
				pg_get_constraintdef(oid)) ORDER BY oid)
			FROM pg_constraint WHERE contype = 'f' AND conparentid = 0 AND confrelid IN (TABLE dumped) AND conrelid NOT IN (TABLE dumped)),
		'views', (SELECT json_agg(oid::regclass::text ORDER BY oid) FROM dependent WHERE oid NOT IN (TABLE dumped)))`
)

// DumpTables implements backup.Copier. The script is one transaction, whose COMMIT is written last, so a truncated script loads
// nothing.
func (c *Copier) DumpTables(ctx context.Context, id, database string, tables []string, w io.Writer) (err error) {
	defer op.WrapError(&err, "dump tables of copy "+id)
	if len(tables) == 0 {
		return errors.New("no table is given")
	}
	database = cmp.Or(database, c.cfg.Database)
	var s *server
	err = c.withComplete(ctx, id, func(ctx context.Context, in *instance) error {
		err := c.ensureReady(ctx, in)
		s = in.server.Load()
		return err
	})
	if err != nil {
		return err
	}
	plan, err := planDump(ctx, s, database, tables)
	if err != nil {
		return err
	}
	if _, err := io.WriteString(w, plan.header()); err != nil {
		return err
	}
	// pg_dump adds the sequences that the tables own. It reads a name in double quotes literally.
	args := []string{"--strict-names", "--no-password", "--lock-wait-timeout=60s"}
	for _, table := range plan.Tables {
		args = append(args, "--table="+table)
	}
	_, err = c.programs.Run(ctx, programs.Invocation{Program: s.programs.program("pg_dump"), Args: args, Env: s.clientEnv(database),
		Stdout: w})
	if err == nil {
		_, err = io.WriteString(w, "COMMIT;\n")
	}
	return err
}

func planDump(ctx context.Context, s *server, database string, tables []string) (plan dumpPlan, err error) {
	ctx, cancel := context.WithTimeout(ctx, pgclient.QueryTimeout)
	defer cancel()
	conn, err := s.connectWithUserPath(ctx, database)
	if err != nil {
		return plan, err
	}
	defer pgsql.Close(conn)
	var oids []string
	for _, table := range tables {
		oid, err := pgsql.QueryText(ctx, conn, resolveTableSQL, table)
		if err != nil {
			return plan, fmt.Errorf("look up table %s: %w", table, err)
		}
		if oid == "" {
			return plan, fmt.Errorf("database %s of the copy has no table %s", database, table)
		}
		oids = append(oids, oid)
	}
	if err := pgsql.Exec(ctx, conn, "SET search_path = pg_catalog"); err != nil {
		return plan, err
	}
	err = queryJSON(ctx, conn, &plan, dumpPlanSQL, "{"+strings.Join(oids, ",")+"}")
	return plan, err
}

// header returns what precedes the output of pg_dump. `pgregent restore` prints its comments as warnings.
func (p dumpPlan) header() string {
	var b strings.Builder
	oneLine := strings.NewReplacer("\n", " ", "\r", " ") // A name must not end its comment.
	comment := func(heading string, items []string) {
		if len(items) > 0 {
			b.WriteString("-- " + heading + "\n")
		}
		for _, item := range items {
			b.WriteString("--   " + oneLine.Replace(item) + "\n")
		}
	}
	b.WriteString("\\set ON_ERROR_STOP on\nSET client_encoding = 'UTF8';\n")
	comment("This script does not restore the following foreign keys of other tables:", p.ForeignKeys)
	comment("This script does not restore the following views:", p.Views)
	b.WriteString("BEGIN;\n")
	for _, schema := range p.Schemas {
		// Even with IF NOT EXISTS, the statement needs a privilege that the owner of a table in public may lack.
		if schema != "public" {
			b.WriteString("CREATE SCHEMA IF NOT EXISTS " + schema + ";\n")
		}
	}
	return b.String()
}
