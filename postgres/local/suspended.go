package local

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"time"

	"github.com/pgregent/pgregent/postgres/local/internal/op"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
	"github.com/pgregent/pgregent/problem"
)

// suspendCheckInterval is the time between two checks of the postmaster's process state.
const suspendCheckInterval = 5 * time.Second

// suspendedPostmasterDetector detects a postmaster that was suspended by a signal or a debugger. Existing sessions,
// including the agent's, keep working then, while every new connection hangs.
type suspendedPostmasterDetector struct {
	nextCheckAt time.Duration
	problem     problem.Problem
}

// check returns the problem to report, or the zero value if the postmaster is running.
func (w *suspendedPostmasterDetector) check(ctx context.Context, s *Server) problem.Problem {
	now := s.cfg.Now()
	if now < w.nextCheckAt {
		return w.problem
	}
	w.nextCheckAt = now + suspendCheckInterval
	ctx, cancel := context.WithTimeout(ctx, fileReadDelay)
	defer cancel()
	found, ok := op.RunOrAbandon(ctx, func() problem.Problem {
		p, _ := pgproc.ReadPIDFile(s.cfg.DataDir)
		stat, _ := os.ReadFile(pgproc.ProcPath(p.PID, "stat"))
		state := stat[bytes.LastIndexByte(stat, ')')+1:]
		if !bytes.HasPrefix(state, []byte(" T")) && !bytes.HasPrefix(state, []byte(" t")) {
			return problem.Problem{}
		}
		return problem.Problem{
			Code:   problem.PostmasterSuspended,
			Cause:  "the postmaster is suspended by a signal or a debugger, so new connections hang",
			Remedy: fmt.Sprintf("run `kill -CONT %d` or detach the debugger", p.PID),
		}
	})
	if ok {
		w.problem = found
	}
	return w.problem
}
