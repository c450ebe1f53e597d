// Package pgenv keeps libpq's environment variables from affecting pgregent's own connections. The process does not unset
// them, because the user's scripts inherit them.
package pgenv

import (
	"fmt"
	"os"

	"github.com/jackc/pgx/v5/pgconn"
)

// defaults overrides the variables that pgconn reads, other than those for the address, the user and the TLS files.
const defaults = `password='' passfile=/dev/null connect_timeout=0 target_session_attrs=any require_auth='' channel_binding=prefer
	sslmode=prefer sslcertmode=allow sslsni=1 sslpassword='' sslnegotiation=postgres min_protocol_version=3.0 max_protocol_version=3.0 `

// ParseConfig is like [pgconn.ParseConfig] for a string of keywords and values that names a host and a port. The environment
// supplies only the user, the database and the TLS files, if the string omits them. As in libpq, such a file is ignored if it does
// not exist. The result has no run-time parameters.
func ParseConfig(connString string) (*pgconn.Config, error) {
	overrides := defaults
	if namesMissingFile("PGSSLCERT") || namesMissingFile("PGSSLKEY") {
		overrides += "sslcert='' sslkey='' "
	}
	if namesMissingFile("PGSSLROOTCERT") && os.Getenv("PGSSLROOTCERT") != "system" {
		overrides += "sslrootcert='' "
	}
	if os.Getenv("PGSERVICE") != "" {
		// pgconn looks up a service even if its name is overridden with an empty one, so it gets a service without settings.
		r, w, err := os.Pipe()
		if err != nil {
			return nil, err
		}
		defer func() { _ = r.Close() }()
		_, _ = w.WriteString("[empty]\n") // pgconn reports a missing service.
		_ = w.Close()
		overrides += fmt.Sprintf("service=empty servicefile=/dev/fd/%d ", r.Fd())
	}
	config, err := pgconn.ParseConfig(overrides + connString)
	if err != nil {
		return nil, err
	}
	clear(config.RuntimeParams)
	return config, nil
}

func namesMissingFile(variable string) bool {
	name := os.Getenv(variable)
	_, err := os.Stat(name)
	return name != "" && err != nil
}
