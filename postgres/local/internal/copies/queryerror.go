package copies

import (
	"cmp"
	"fmt"

	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// sqlStateClasses names the classes of errors that a read-only query is likely to meet.
var sqlStateClasses = map[string]string{
	"0A": "feature not supported", "21": "cardinality violation", "22": "data exception", "23": "integrity constraint violation",
	"25": "invalid transaction state", "3F": "invalid schema name", "42": "syntax error or access rule violation",
	"53": "insufficient resources", "54": "program limit exceeded", "55": "object not in prerequisite state",
	"57": "operator intervention", "58": "system error", "P0": "PL/pgSQL error", "XX": "internal error",
}

// withoutServerMessage replaces an error from the server by its SQLSTATE. The message about a user's query can quote table
// data, and the result of a restore test reaches the DCS, the log and users with the role read.
func withoutServerMessage(err error) error {
	code := pgsql.SQLState(err)
	if len(code) < 2 {
		return err
	}
	return fmt.Errorf("SQLSTATE %s (%s); to see the message, run the query on a copy from `pgregent restore`", code,
		cmp.Or(sqlStateClasses[code[:2]], "class "+code[:2]))
}
