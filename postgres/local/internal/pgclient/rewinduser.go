package pgclient

import "github.com/pgregent/pgregent/postgres/local/internal/pgsql"

// Database returns the database of the agent's sessions and of pg_rewind.
func (cl *Client) Database() string { return cl.cfg.Database }

// RewindGrantSQL returns the statement that lets the rewind user call the functions that pg_rewind needs. It applies
// only to the database in which it is run.
func (cl *Client) RewindGrantSQL() string {
	return "GRANT EXECUTE ON FUNCTION pg_catalog.pg_ls_dir(text, boolean, boolean), pg_catalog.pg_stat_file(text, boolean), " +
		"pg_catalog.pg_read_binary_file(text), pg_catalog.pg_read_binary_file(text, bigint, bigint, boolean) TO " +
		pgsql.QuoteIdent(cl.WorkingCredentials(Rewind).Username)
}
