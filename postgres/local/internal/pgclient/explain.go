package pgclient

import (
	"errors"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// varyingTextPattern matches the parts of a TLS or network error that differ between attempts.
var varyingTextPattern = regexp.MustCompile(`: current time .*|\S+:\d+->`)

// ExplainLoginError describes an error of the agent's own connection. rejected reports whether the login failed
// although the server is responsive, so that other clients may be unaffected.
func ExplainLoginError(err error) (cause, remedy string, rejected bool) {
	const checkTLS = "check the ssl settings in postgresql.authentication.superuser and PostgreSQL's ssl parameters, " +
		"then reload the agent"
	var login *pgconn.ConnectError
	var settings *pgconn.ParseConfigError
	var server *pgconn.PgError
	switch {
	case errors.As(err, &settings):
		if inner := settings.Unwrap(); inner != nil {
			return inner.Error(), checkTLS, true
		}
		return "the connection settings are invalid", checkTLS, true
	case errors.As(err, &login) && errors.As(err, &server):
		cause = server.Severity + ": " + server.Message
		switch server.Code {
		case "28P01":
			return cause, "correct postgresql.authentication.superuser and reload the agent, or run ALTER ROLE " +
				"to set that password or extend its validity", true
		case "28000":
			return cause, "correct pg_hba.conf, pg_ident.conf or the role; `pgregent reload` restores files that " +
				"the agent manages", true
		case "53300":
			return cause, "terminate some sessions, or raise superuser_reserved_connections or max_connections", true
		}
		return cause, "see PostgreSQL's log", isSessionSetupError(server.Code)
	case login != nil:
		err = login.Unwrap()
	}
	cause, _, _ = strings.Cut(err.Error(), "\n")
	cause = varyingTextPattern.ReplaceAllString(cause, "")
	for _, word := range []string{"refused TLS", "tls: ", "x509: ", "channel binding"} {
		if strings.Contains(cause, word) {
			return cause, checkTLS, true
		}
	}
	return cause, "check postgresql.listen, PostgreSQL's log, and the load of the machine and its storage", false
}
