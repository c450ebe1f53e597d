package probe

import (
	"context"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// checkPLpgSQL returns a failure if PL/pgSQL is missing or cannot be loaded. A standby needs it to disconnect from a failed
// leader. Other errors concern the whole server, and the logins report them.
func (p prober) checkPLpgSQL(ctx context.Context, conn *pgconn.PgConn, c catalogFacts) []feature.ProbeResult {
	const undefinedFile = "58P01"
	err := pgsql.Exec(ctx, conn, "DO 'BEGIN END'")
	r := newResult(feature.ProbeLanguage, "", err, "reinstall PostgreSQL's package on this member")
	if pgclient.IsLibraryOfOtherRelease(err) {
		r.Remedy = p.adviseUrgentRestart()
		return []feature.ProbeResult{r}
	}
	switch r.SQLState {
	case undefinedObject:
		r.Remedy = adviseSQLInDatabase(database{Name: c.Current}, "CREATE EXTENSION IF NOT EXISTS plpgsql")
	case undefinedFile, insufficientRights, internalErrorClass + "000":
	default:
		return nil
	}
	return []feature.ProbeResult{r}
}

func (p prober) adviseUrgentRestart() string {
	return "a restart is urgent, because another release was installed under the running server: run " +
		p.client.FormatMemberCommand("restart")
}
