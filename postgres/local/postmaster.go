package local

import (
	"context"
	"errors"
	"fmt"
	"syscall"

	"github.com/pgregent/pgregent/internal/osproc"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/op"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
)

// postmaster returns the process id of the running postmaster of the data directory, or ErrNotRunning.
func (s *Server) postmaster() (int, error) {
	p, err := pgproc.ReadPID(s.cfg.DataDir)
	if err != nil && !errors.Is(err, pgproc.ErrInvalidPID) {
		return 0, err
	}
	if !pgproc.IsPostmaster(p.PID, s.cfg.DataDir) {
		return 0, postgres.ErrNotRunning
	}
	return p.PID, nil
}

// mustBeStopped returns an error when a postmaster runs in the data directory.
func (s *Server) mustBeStopped() error {
	if pid, err := s.postmaster(); err == nil {
		return fmt.Errorf("PostgreSQL is running with PID %d: stop it first", pid)
	}
	return nil
}

// Reload implements postgres.Controller: it signals the postmaster, after making sure that the process is a postmaster
// of this data directory.
func (s *Server) Reload(ctx context.Context) (err error) {
	defer op.Wrap(&err, "reload")
	if err := ctx.Err(); err != nil {
		return err
	}
	pid, err := s.postmaster()
	if err != nil {
		return err
	}
	if err := osproc.Kill(pid, syscall.SIGHUP); err != nil {
		return fmt.Errorf("signal process %d: %w", pid, err)
	}
	s.mu.Lock()
	s.stale = false
	s.mu.Unlock()
	return nil
}
