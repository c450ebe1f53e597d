// Package sqldump defines the file of `pgregent restore --table`, and loads it. The file is a [Header] followed by the plain
// output of pg_dump.
//
// Loading runs code that the owners of the dumped objects have written, such as check constraints, domains and index
// expressions. Even DDL on an empty table runs it, because PostgreSQL evaluates constant expressions early. [Load] therefore
// creates such objects in sessions of stand-ins: temporary roles with the privileges of one owner each. SET ROLE would not do,
// because the code could reset it. A superuser then gives all objects to their owners in one transaction, which is the commit
// point of the load. Until then, dropping the stand-ins undoes it. A database that is too large for one transaction is loaded in
// batches, and dropped if one of them fails.
package sqldump

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
)

// Header describes a dump.
type Header struct {
	// Database is set if the dump creates a whole database.
	Database string  `json:"database,omitempty"`
	Tables   []Table `json:"tables"`
	// Source is the database from which the dump was taken.
	Source string `json:"source,omitempty"`
	// Shared lists the tables, indexes, sequences and statistics of inheritance trees whose tables have different owners.
	Shared []Name  `json:"shared,omitempty"`
	Grants []Grant `json:"grants,omitempty"`
	// Restricted lists the routines that have more rights than their caller, and that PUBLIC must not call.
	Restricted []Routine `json:"restricted,omitempty"`
	// Warnings say what the dump does not restore. Each may have several lines.
	Warnings []string `json:"warnings,omitempty"`
}

// Name is the name of an object in a schema, without quotes.
type Name struct {
	Schema string `json:"schema"`
	Name   string `json:"name"`
}

// Table describes a dumped table.
type Table struct {
	Name
	Quoted string `json:"quoted"` // the qualified name as in SQL
	Owner  string `json:"owner"`
	// Rows is the number of rows in the table itself. It is nil if the dump has no data for the table.
	Rows *int64 `json:"rows,omitempty"`
	// Root is the topmost dumped ancestor, or the table itself.
	Root Name `json:"root"`
	// Columns is set for a root. It defines the columns that the data of the table and its descendants has.
	Columns string `json:"columns,omitempty"`
	// HasOutsideParent reports that the table has a parent that is not in the dump. IsTrusted reports that superusers own both,
	// and the functions and types that they use.
	HasOutsideParent bool `json:"has_outside_parent,omitempty"`
	IsTrusted        bool `json:"is_trusted,omitempty"`
}

// Routine is a function or a procedure. Its name includes the types of its arguments.
type Routine struct {
	Name
	Quoted string `json:"quoted"`
}

// Grant is a privilege that is needed to create the objects of a role. The role itself may lack it, for example because a
// superuser created them.
type Grant struct {
	Role      string `json:"role"`
	Privilege string `json:"privilege"` // as in GRANT, such as "CREATE ON SCHEMA app"
}

const (
	headerPrefix = "-- pgregent: "

	// psqlPrologue keeps a superuser from running the file with psql.
	psqlPrologue = `\set ON_ERROR_STOP on
SELECT rolsuper AS is_superuser FROM pg_catalog.pg_roles WHERE rolname OPERATOR(pg_catalog.=) session_user \gset
\if :is_superuser
DO $$BEGIN RAISE 'this file would run the code of its owners as a superuser; load it with pgregent restore --load'; END$$;
\endif
`
)

// oneLine replaces line breaks, as pg_dump does in comments.
var oneLine = strings.NewReplacer("\n", " ", "\r", " ").Replace

// AddWarning adds a warning that lists items, unless there are none.
func (h *Header) AddWarning(heading string, items []string) {
	for _, item := range items {
		heading += "\n  " + oneLine(item)
	}
	if len(items) > 0 {
		h.Warnings = append(h.Warnings, heading)
	}
}

// Write writes the beginning of a file.
func (h *Header) Write(w io.Writer) error {
	text := psqlPrologue
	for _, warning := range h.Warnings {
		text += "-- Warning: " + strings.ReplaceAll(warning, "\n", "\n-- ") + "\n"
	}
	encoded, err := json.Marshal(h)
	if err == nil {
		_, err = fmt.Fprintf(w, "%s%s%s\n", text, headerPrefix, encoded)
	}
	return err
}

// ReadHeader reads the beginning of a file, and leaves r at the output of pg_dump.
func ReadHeader(r *bufio.Reader) (h Header, err error) {
	for {
		line, err := r.ReadString('\n')
		if errors.Is(err, io.EOF) {
			err = errors.New("the dump has no header")
		}
		if err != nil {
			return h, err
		}
		if encoded, ok := strings.CutPrefix(line, headerPrefix); ok {
			err = json.Unmarshal([]byte(encoded), &h)
			return h, err
		}
	}
}
