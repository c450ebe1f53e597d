package datadir

import (
	"errors"
	"fmt"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
)

// Postmaster returns the process id of the running postmaster of the data directory, or ErrNotRunning.
func (d *Dir) Postmaster() (int, error) {
	p, err := pgproc.ReadPID(d.Path)
	if err != nil && !errors.Is(err, pgproc.ErrInvalidPID) {
		return 0, err
	}
	if !pgproc.IsPostmaster(p.PID, d.Path) {
		return 0, postgres.ErrNotRunning
	}
	return p.PID, nil
}

// MustBeStopped returns an error when a postmaster runs in the data directory.
func (d *Dir) MustBeStopped() error {
	if pid, err := d.Postmaster(); err == nil {
		return fmt.Errorf("PostgreSQL is running with PID %d: stop it first", pid)
	}
	return nil
}

// IsPrimary reports whether the running server has left recovery and accepts writes. Until the postmaster reports that
// it has started, pg_control may still be a copy of another primary's.
func (d *Dir) IsPrimary() bool {
	if p, _ := pgproc.ReadInnerPID(d.Path); p.Status != "ready" && p.Status != "standby" {
		return false
	}
	c, err := ReadControl(d.Path)
	return err == nil && c.State == postgres.ControlInProduction
}

// IsRunning reports whether a postmaster may be running. It returns true if postmaster.pid cannot be read.
func (d *Dir) IsRunning() bool {
	_, err := d.Postmaster()
	return !errors.Is(err, postgres.ErrNotRunning)
}
