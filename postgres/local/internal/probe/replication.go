package probe

import (
	"context"
	"strings"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// probeReplicationLogin opens the connection that this member would need if peer became the leader. It requests no WAL,
// so it can never count as a synchronous standby.
func (p prober) probeReplicationLogin(ctx context.Context, peer postgres.Source) feature.ProbeResult {
	conn, err := p.connect(ctx, pgclient.Target{Host: peer.Host, Port: peer.Port, Account: pgclient.Replication, Replication: true})
	pgsql.Close(conn)
	r := newResult(feature.ProbeReplication, peer.Name, err,
		"check the network, and postgresql.connect_address and the certificate of the member that is connected to")
	grant := adviseSQLOnPrimary("ALTER ROLE " + pgsql.QuoteIdent(p.client.WorkingCredentials(pgclient.Replication).Username) + " LOGIN REPLICATION")
	switch r.SQLState {
	case invalidPassword:
		r.Remedy = "correct postgresql.authentication.replication and reload, or set that password with ALTER ROLE"
	case invalidAuthorization:
		r.Remedy = adviseOnRefusedLogin(err, grant)
	case insufficientRights:
		r.Remedy = grant
	case tooManyConnections:
		r.Remedy = "stop other replication clients, or raise max_wal_senders"
	}
	return p.explainPasswordExpiry(r, pgclient.Replication)
}

// adviseOnRefusedLogin returns the remedy for an error with the SQLSTATE invalidAuthorization, which PostgreSQL uses for pg_hba.conf,
// for the authentication methods and for roles that may not log in. The file's name is the same in every language.
func adviseOnRefusedLogin(err error, roleRemedy string) string {
	const hbaRemedy = "allow the connection in postgresql.pg_hba (`pgregent edit-config --protected`, unless a member's file sets it)"
	if strings.Contains(err.Error(), "pg_hba.conf") {
		return hbaRemedy
	}
	return "if the error is about the role, " + roleRemedy + "; otherwise, " + hbaRemedy
}
