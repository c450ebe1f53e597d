package sessionstate

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"
)

const applySettingSQL = `SELECT pg_catalog.set_config($1, $2, false)
	WHERE $3 OR COALESCE(pg_catalog.current_setting($1, true) OPERATOR(pg_catalog.<>) $2, true)`

// WarmUpSQL changes nothing, and loads what Restore needs into the caches of a new backend.
var WarmUpSQL = strings.NewReplacer("$1", "'role'", "$2", "pg_catalog.current_setting('role')", "$3", "false").
	Replace(defaultsSQL + ";" + applySettingSQL)

// Restore recreates the state on a new backend that has logged in with the session's startup parameters. After an error, the backend
// must not be used.
func (s *State) Restore(ctx context.Context, backend Backend) error {
	var b batch
	b.query(defaultsSQL, s.user)
	b.prepare(applySettingSQL)
	for _, one := range s.settings {
		b.execute(one.name, one.value, strconv.FormatBool(one.isExplicit))
	}
	b.sync()
	for _, st := range s.statements {
		switch {
		case st.isStale:
		case st.isFromSQL:
			b.query(st.text)
		default:
			b.add(&pgproto3.Parse{Name: st.name, Query: st.text, ParameterOIDs: st.parameters})
		}
		if !st.isStale {
			b.add(&pgproto3.Describe{ObjectType: 'S', Name: st.name})
		}
		b.sync()
	}
	results, err := b.run(ctx, backend)
	if err != nil {
		return err
	}
	defaults := results[0].rows[0]
	if defaults[1] != s.databaseOID { // Without a backend, the session did not keep its database from being dropped.
		return OtherDatabase
	}
	if slices.ContainsFunc(splitNames(defaults[0]), func(name string) bool { return !slices.Contains(s.defaults, name) }) {
		return NewDefault
	}
	var stale []statement
	for i, r := range results[1:] {
		if IsTransient(r.err) {
			return r.err
		}
		// The client decodes rows by the description that it got before the move, and the schema may have changed since.
		if st := s.statements[i]; st.isStale || r.err != nil || r.columns != st.columns || !slices.Equal(r.parameters, st.parameters) {
			stale = append(stale, st)
		}
	}
	if stale == nil {
		return nil
	}
	return restoreStale(ctx, backend, stale)
}

// restoreStale gives each name a statement that fails with "cached plan must not change result type". Drivers prepare a statement again
// after that error, and some do so unnoticed. The server raises it because the statement was parsed while a temporary view hid the
// catalog pg_am. If the role may not create that view, the names remain unknown, which is an error too.
func restoreStale(ctx context.Context, backend Backend, statements []statement) error {
	var b batch
	for _, st := range statements {
		b.add(&pgproto3.Close{ObjectType: 'S', Name: st.name})
	}
	b.sync()
	b.query("BEGIN READ WRITE")
	b.query("SET LOCAL search_path = pg_temp, pg_catalog")
	b.query("CREATE TEMPORARY VIEW pg_am AS SELECT")
	for _, st := range statements {
		if st.name != "" { // No driver caches the unnamed statement.
			b.add(&pgproto3.Parse{Name: st.name, Query: "TABLE pg_am /* replaces an invalid statement */", ParameterOIDs: st.parameters})
		}
	}
	b.sync()
	b.query("ROLLBACK")
	b.sync()
	results, err := b.run(ctx, backend)
	if err != nil {
		return err
	}
	return results[2].err
}
