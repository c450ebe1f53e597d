package pgclient

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// ReadExpiredRoles records whose passwords have expired. PostgreSQL tells a client only that authentication failed.
func (cl *Client) ReadExpiredRoles(ctx context.Context, conn *pgconn.PgConn) {
	text, err := pgsql.QueryText(ctx, conn, `SELECT coalesce(json_object_agg(rolname, rolvaliduntil), '{}') FROM pg_authid
		WHERE rolvaliduntil < now() AND rolname IN ($1, $2, $3)`,
		cl.Credentials(Superuser).Username, cl.Credentials(Replication).Username, cl.Credentials(Rewind).Username)
	var expired map[string]string
	if err != nil || json.Unmarshal([]byte(text), &expired) != nil {
		return
	}
	cl.accounts.mu.Lock()
	defer cl.accounts.mu.Unlock()
	cl.accounts.expiredAt = expired
}

// DescribeExpiry returns empty strings unless the account's password is known to have expired.
func (cl *Client) DescribeExpiry(w Account) (cause, remedy string) {
	cl.accounts.mu.Lock()
	defer cl.accounts.mu.Unlock()
	return cl.accounts.describeExpiry(w)
}

// describeExpiry requires a.mu.
func (a *accountSet) describeExpiry(w Account) (cause, remedy string) {
	user := a.list[w].current.Username
	at, expired := a.expiredAt[user]
	if !expired {
		return "", ""
	}
	return fmt.Sprintf("the password of user %q expired at %s", user, at),
		"run `ALTER ROLE " + pgsql.QuoteIdent(user) + " VALID UNTIL 'infinity'` on the primary"
}
