package local

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/op"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
	"github.com/pgregent/pgregent/problem"
)

// unreachableGrace is how long the agent's connection may fail for an unclear reason before that is reported. Such
// errors are normal for a moment while the server starts, crashes or is being bootstrapped.
const unreachableGrace = 5 * time.Second

// lockout tracks why the agent cannot query a server that is ready to accept connections.
type lockout struct {
	mu      sync.Mutex
	since   time.Duration // first failure of the current series; 0: none
	problem problem.Problem
}

// noteLockout sets st.LockedOut and records the problem, based on st.Err.
func (s *Server) noteLockout(st *postgres.Status, ready bool) {
	l := &s.lockout
	l.mu.Lock()
	defer l.mu.Unlock()
	starting := errors.Is(st.Err, postgres.ErrStarting)
	stopped := errors.Is(st.Err, postgres.ErrNotRunning) || errors.Is(st.Err, errStopping)
	if st.Err == nil || starting || stopped || !ready {
		l.since = 0
		l.problem = problem.Problem{}
		return
	}
	if l.since == 0 {
		l.since = st.At
	}
	lasting := st.At-l.since >= unreachableGrace
	cause, remedy, rejected := explainLoginError(st.Err)
	switch {
	case rejected && (lasting || st.Data == postgres.DataReady):
		st.LockedOut = cause
		l.problem = problem.Problem{
			Code: problem.LoginFailed,
			Cause: fmt.Sprintf("PostgreSQL is running, but the agent cannot log in as user %q (%s)",
				s.credentials(superuser).Username, cause),
			Remedy: remedy,
		}
	case lasting && l.problem.Code == "": // the text of a network error varies; the first one is kept
		l.problem = problem.Problem{
			Code:   problem.PostgresUnresponsive,
			Cause:  "PostgreSQL is running, but does not respond to the agent (" + cause + ")",
			Remedy: remedy,
		}
	}
}

func (l *lockout) current() problem.Problem {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.problem
}

// varyingText matches the parts of a TLS or network error that differ between attempts.
var varyingText = regexp.MustCompile(`: current time .*|\S+:\d+->`)

// explainLoginError describes an error of the agent's own connection. rejected reports whether the login failed
// although the server is responsive, so that other clients may be unaffected.
func explainLoginError(err error) (cause, remedy string, rejected bool) {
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
			return cause, "correct postgresql.authentication.superuser and reload the agent, or run ALTER ROLE", true
		case "28000":
			return cause, "correct pg_hba.conf, pg_ident.conf or the role; `pgregent reload` restores files that " +
				"the agent manages", true
		case "53300":
			return cause, "terminate some sessions, or raise superuser_reserved_connections or max_connections", true
		}
		return cause, "see PostgreSQL's log", refusesSession(server.Code)
	case login != nil:
		err = login.Unwrap()
	}
	cause, _, _ = strings.Cut(err.Error(), "\n")
	cause = varyingText.ReplaceAllString(cause, "")
	for _, word := range []string{"refused TLS", "tls: ", "x509: ", "channel binding"} {
		if strings.Contains(cause, word) {
			return cause, checkTLS, true
		}
	}
	return cause, "check postgresql.listen, PostgreSQL's log, and the load of the machine and its storage", false
}

// isReady reports whether postmaster.pid says that the server accepts connections. If storage hangs, it assumes so.
func (s *Server) isReady(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, fileReadDelay)
	defer cancel()
	ready, read := op.RunCancellable(ctx, func() bool {
		p, _ := pgproc.ReadPID(s.cfg.DataDir)
		return p.Status == "ready" && pgproc.IsPostmaster(p.PID, s.cfg.DataDir)
	})
	return ready || !read
}
