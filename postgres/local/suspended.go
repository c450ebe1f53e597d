package local

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"time"
)

const (
	subjectSuspended = "postmaster"
	// suspendedInterval is the time between two checks of the postmaster's process state.
	suspendedInterval = 5 * time.Second
)

// suspension detects a postmaster that was suspended by a signal or a debugger. Existing sessions, including the
// agent's, keep working then, while every new connection hangs.
type suspension struct {
	nextCheck time.Duration
	problem   string
}

// check returns the problem to report, or "" if the postmaster is running.
func (w *suspension) check(ctx context.Context, s *Server) string {
	now := s.cfg.Now()
	if now < w.nextCheck {
		return w.problem
	}
	w.nextCheck = now + suspendedInterval
	ctx, cancel := context.WithTimeout(ctx, fileReadDelay)
	defer cancel()
	problem, ok := runCancellable(ctx, func() string {
		p, _ := readPID(s.cfg.DataDir)
		stat, _ := os.ReadFile(procFile(p.pid, "stat"))
		state := stat[bytes.LastIndexByte(stat, ')')+1:]
		if !bytes.HasPrefix(state, []byte(" T")) && !bytes.HasPrefix(state, []byte(" t")) {
			return ""
		}
		return fmt.Sprintf("the postmaster is suspended by a signal or a debugger, so new connections hang: "+
			"run `kill -CONT %d` or detach the debugger", p.pid)
	})
	if ok {
		w.problem = problem
	}
	return w.problem
}
