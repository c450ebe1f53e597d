package ctl

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/internal/hostcache"
	"github.com/pgregent/pgregent/internal/pgenv"
)

// queryParameters runs a query about parameters on a member's PostgreSQL server and returns the rows as text.
func (s *session) queryParameters(ctx context.Context, m admin.Member, sql string) ([][]string, error) {
	conn, err := s.connectForParameters(ctx, m)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
	return queryStrings(ctx, conn, sql)
}

// connectForParameters connects as a user that can read all parameters. With managed accounts that is the rewind user, because
// the superuser's password may have changed.
func (s *session) connectForParameters(ctx context.Context, m admin.Member) (*pgconn.PgConn, error) {
	pg := s.config.PostgreSQL
	if !pg.ManageAccounts || m.Host == "" {
		return s.connectPostgres(ctx, m, pg.Superuser.Username, pg.Superuser.Password, "")
	}
	account := pg.Rewind
	if account.Username == "" {
		account = pg.Superuser
	}
	info := fmt.Sprintf("host=%s port=%d", quoteConnValue(m.Host), m.Port)
	for name, value := range map[string]string{
		"sslmode": account.SSLMode, "sslrootcert": account.SSLRootCert, "sslcert": account.SSLCert, "sslkey": account.SSLKey,
		"channel_binding": account.ChannelBinding, "user": account.Username, "dbname": cmp.Or(pg.Database, "postgres"),
	} {
		info += " " + name + "=" + quoteConnValue(value)
	}
	config, err := pgenv.ParseConfig(info)
	if err != nil {
		return nil, err
	}
	config.Password = account.Password
	config.LookupFunc = hostcache.LookupHost
	// These settings override the defaults of the server, the database and the role, which are meant for clients.
	config.RuntimeParams = map[string]string{"application_name": "pgregent", "role": "none", "statement_timeout": "0",
		"default_transaction_isolation": "read committed"}
	return pgconn.ConnectConfig(ctx, config)
}

// superuserEnvironment returns the environment in which a libpq program connects to a member. It keeps the password off the
// command line.
func (s *session) superuserEnvironment(m admin.Member, database string) []string {
	pg := s.config.PostgreSQL
	env := slices.DeleteFunc(slices.Clone(s.app.Environ), func(variable string) bool {
		// A service or an address would take precedence over the host. Managed accounts need no variable at all.
		return strings.HasPrefix(variable, "PGSERVICE=") || strings.HasPrefix(variable, "PGHOSTADDR=") ||
			pg.ManageAccounts && strings.HasPrefix(variable, "PG")
	})
	c := pg.Superuser
	host := m.Host
	if dir := socketDirOf(pg.DataDir); dir != "" && pg.ManageAccounts && m.Name == s.config.Name {
		host = dir // There, peer authentication admits the agent's operating system user.
		c.ChannelBinding = ""
	}
	for name, value := range map[string]string{
		"PGHOST": host, "PGPORT": strconv.Itoa(m.Port), "PGDATABASE": database, "PGCONNECT_TIMEOUT": "10",
		"PGUSER": c.Username, "PGPASSWORD": c.Password, "PGCHANNELBINDING": c.ChannelBinding, "PGGSSENCMODE": c.GSSEncMode,
		"PGSSLMODE": c.SSLMode, "PGSSLCERT": c.SSLCert, "PGSSLKEY": c.SSLKey, "PGSSLROOTCERT": c.SSLRootCert,
		"PGSSLCRL": c.SSLCRL, "PGSSLCRLDIR": c.SSLCRLDir, "PGSSLNEGOTIATION": c.SSLNegotiation,
	} {
		if value != "" {
			env = append(env, name+"="+value)
		}
	}
	return env
}

// socketDirOf returns the directory of the Unix socket of the server that runs in dataDir, or "".
func socketDirOf(dataDir string) string {
	const socketLine = 4
	text, _ := os.ReadFile(filepath.Join(dataDir, "postmaster.pid"))
	if lines := strings.Split(string(text), "\n"); len(lines) > socketLine && filepath.IsAbs(lines[socketLine]) {
		return lines[socketLine]
	}
	return ""
}
