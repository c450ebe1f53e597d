package pgclient

import (
	"strings"

	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// rewindFunctions are the functions with which pg_rewind reads its source.
var rewindFunctions = []string{
	"pg_catalog.pg_ls_dir(text, boolean, boolean)", "pg_catalog.pg_stat_file(text, boolean)",
	"pg_catalog.pg_read_binary_file(text)", "pg_catalog.pg_read_binary_file(text, bigint, bigint, boolean)",
}

// Database returns the database of the agent's sessions and of pg_rewind.
func (cl *Client) Database() string { return cl.cfg.Database }

// RewindGrantSQL returns the statements that let the rewind user call the functions that pg_rewind needs. They apply
// only to the database in which they are run.
//
// A managed account also reads the members' parameters for edit-config. That is no new privilege, because the functions can
// read the configuration files.
func (cl *Client) RewindGrantSQL() string {
	to := " TO " + pgsql.QuoteIdent(cl.WorkingCredentials(Rewind).Username)
	sql := "GRANT EXECUTE ON FUNCTION " + strings.Join(rewindFunctions, ", ") + to
	if cl.cfg.ManageAccounts {
		sql += "; GRANT CONNECT ON DATABASE " + pgsql.QuoteIdent(cl.cfg.Database) + to + "; GRANT pg_read_all_settings" + to
	}
	return sql
}
