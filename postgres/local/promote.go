package local

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/postgres"
)

const (
	promotePoll = 2 * time.Millisecond
	// promoteAgain is how often the order is given until it is done. A startup process that takes it while it still
	// looks for its receiver, which has just ended in every switchover, sleeps for wal_retrieve_retry_interval all the
	// same, unless it is woken (WaitForWALToBecomeAvailable in PostgreSQL's source): half a second without a primary,
	// in one of a few promotions.
	promoteAgain = 10 * time.Millisecond
	acceptPoll   = 10 * time.Millisecond
	// acceptGrace is how long WaitAccepting waits for a postmaster that was never seen: one that was just started has
	// not written postmaster.pid yet.
	acceptGrace = 5 * time.Second
)

// Promote implements postgres.Controller. Promoting a primary is no error and does nothing.
//
// It gives the order as pg_promote does, by a file and a signal, and reads what became of it from the files that the
// server keeps: a session would cost the server a new process at the very moment when it is waited for, and a server
// whose connections are all in use gives none. Once the order is given, only the server's end or that of ctx ends the
// wait: it may come about.
func (s *Server) Promote(ctx context.Context) (err error) {
	defer wrap(&err, "promote")
	pid, err := s.postmaster()
	if err != nil {
		return err
	}
	if s.isPrimary() {
		return nil
	}
	c, err := s.controlOf(s.cfg.DataDir)
	if err != nil {
		return err
	}
	if err := mustBeComplete(s.cfg.DataDir, c); err != nil {
		return err
	}
	start := time.Now()
	defer func() { _ = os.Remove(s.data("promote")) }() // the last order may have come when it was no longer needed
	if err := s.orderPromotion(ctx, pid); err != nil {
		return err
	}
	defer s.startUnblockingReplay(ctx)()
	for again := time.Now().Add(promoteAgain); !s.isPrimary(); {
		if isGone(pid) {
			return postgres.ErrNotRunning
		}
		if err := pause(ctx, promotePoll); err != nil {
			return err
		}
		if time.Now().After(again) {
			_ = s.orderPromotion(ctx, pid)
			again = time.Now().Add(promoteAgain)
		}
	}
	s.log.InfoContext(ctx, "promoted", "took", time.Since(start))
	return nil
}

// orderPromotion writes the file and signals the postmaster. Storage that hung may have let the file through when the
// process is another by now, or the promotion is no longer wanted.
func (s *Server) orderPromotion(ctx context.Context, pid int) error {
	if err := os.WriteFile(s.data("promote"), nil, s.fileMode()); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	if !isPostmaster(pid, s.cfg.DataDir) {
		return postgres.ErrNotRunning
	}
	return syscall.Kill(pid, syscall.SIGUSR1)
}

// isPrimary reports whether the running server has left recovery: from then on it accepts writes. pg_control may still
// be a copy of another primary's until the postmaster has said that it is past its start, as it does for a standby too.
func (s *Server) isPrimary() bool {
	if p, _ := readInnerPID(s.cfg.DataDir); p.status != "ready" && p.status != "standby" {
		return false
	}
	c, err := readControl(s.cfg.DataDir)
	return err == nil && c.State == postgres.ControlInProduction
}

// pause waits for d, or less when ctx ends; then it returns why.
func pause(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Checkpoint implements postgres.Controller.
func (s *Server) Checkpoint(ctx context.Context) (err error) {
	defer wrap(&err, "checkpoint")
	conn, err := s.connectLocal(ctx, map[string]string{"statement_timeout": "0"})
	if err != nil {
		return err
	}
	defer closeConn(conn)
	if err = execute(ctx, conn, "CHECKPOINT"); err != nil {
		err = s.classify(err)
	}
	return err
}

// afterStart keeps what a later clone or an empty data directory will need: copies of the configuration files, and
// which cluster this member holds. The server is up, so a failure is only logged.
func (s *Server) afterStart(ctx context.Context) {
	s.hasStarted(ctx)
	if err := s.saveConfigs(); err != nil {
		s.log.WarnContext(ctx, "the configuration files could not be copied", "error", err)
	}
	if err := s.remember(); err != nil {
		s.log.WarnContext(ctx, "the system identifier could not be written down", "error", err)
	}
}

// WaitAccepting implements postgres.Controller. It follows the state that the postmaster writes into postmaster.pid,
// and connects only when that says that it would be let in, so that the server's log is not filled with refusals. After
// it, the configuration files are copied to .backup (reference section 7).
func (s *Server) WaitAccepting(ctx context.Context) error {
	begin := time.Now()
	seen := false
	for {
		p, _ := readPID(s.cfg.DataDir)
		lives := isPostmaster(p.pid, s.cfg.DataDir)
		seen = seen || lives
		if !lives && (seen || time.Since(begin) > acceptGrace) {
			why := s.serverLog.ended()
			if ctx.Err() == nil && !exists(s.data("postmaster.pid")) { // one that is killed leaves it
				s.hasFailed(why)
			}
			if why != "" {
				return &postgres.StartError{Err: errors.New(why), Damaged: damaged.MatchString(why)}
			}
			return fmt.Errorf("local: wait: %w", postgres.ErrNotRunning)
		}
		if lives && (p.status == "ready" || p.status == "standby") {
			conn, err := s.connectAsClients(ctx, s.cfg.Database, nil)
			soon := errors.Is(err, postgres.ErrStarting) || errors.Is(err, postgres.ErrNotRunning)
			if err != nil && !soon && !s.backIn(ctx) {
				if conn, err = s.connectLocal(ctx, nil); err != nil {
					return fmt.Errorf("local: wait: %w", err)
				}
			}
			if err == nil {
				closeConn(conn)
				s.afterStart(ctx)
				return nil
			}
		}
		if err := pause(ctx, acceptPoll); err != nil {
			return fmt.Errorf("local: wait: %w", err)
		}
	}
}
