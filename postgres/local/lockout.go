package local

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/op"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
	"github.com/pgregent/pgregent/problem"
)

// unreachableGrace is how long the agent's connection may fail for an unclear reason before that is reported. Such
// errors are normal for a moment while the server starts, crashes or is being bootstrapped.
const unreachableGrace = 5 * time.Second

// lockoutTracker tracks why the agent cannot query a server that is ready to accept connections.
type lockoutTracker struct {
	mu             sync.Mutex
	firstFailureAt time.Duration // first failure of the current series; 0: none
	problem        problem.Problem
}

// trackLockout sets st.LockedOut and records the problem, based on st.Err.
func (s *Server) trackLockout(st *postgres.Status, ready bool) {
	l := &s.lockout
	l.mu.Lock()
	defer l.mu.Unlock()
	starting := errors.Is(st.Err, postgres.ErrStarting)
	stopped := errors.Is(st.Err, postgres.ErrNotRunning) || errors.Is(st.Err, pgclient.ErrStopping)
	if st.Err == nil || starting || stopped || !ready {
		l.firstFailureAt = 0
		l.problem = problem.Problem{}
		return
	}
	if l.firstFailureAt == 0 {
		l.firstFailureAt = st.At
	}
	persistent := st.At-l.firstFailureAt >= unreachableGrace
	cause, remedy, rejected := pgclient.ExplainLoginError(st.Err)
	switch {
	case rejected && (persistent || st.Data == postgres.DataReady):
		st.LockedOut = cause
		l.problem = problem.Problem{
			Code: problem.LoginFailed,
			Cause: fmt.Sprintf("PostgreSQL is running, but the agent cannot log in as user %q (%s)",
				s.client.Credentials(pgclient.Superuser).Username, cause),
			Remedy: remedy,
		}
	case persistent && l.problem.Code == "": // the text of a network error varies; the first one is kept
		l.problem = problem.Problem{
			Code:   problem.PostgresUnresponsive,
			Cause:  "PostgreSQL is running, but does not respond to the agent (" + cause + ")",
			Remedy: remedy,
		}
	}
}

func (l *lockoutTracker) currentProblem() problem.Problem {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.problem
}

// isReady reports whether postmaster.pid says that the server accepts connections. If storage hangs, it assumes so.
func (s *Server) isReady(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, fileReadDelay)
	defer cancel()
	ready, read := op.RunCancellable(ctx, func() bool {
		p, _ := pgproc.ReadPIDFile(s.cfg.DataDir)
		return p.Status == "ready" && pgproc.IsPostmaster(p.PID, s.cfg.DataDir)
	})
	return ready || !read
}
