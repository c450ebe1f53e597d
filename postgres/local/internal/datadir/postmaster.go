package datadir

import (
	"errors"
	"fmt"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
)

// PostmasterPID returns the process id of the running postmaster of the data directory, or ErrNotRunning.
func (d *Dir) PostmasterPID() (int, error) {
	p, err := pgproc.ReadPIDFile(d.Path)
	if err != nil && !errors.Is(err, pgproc.ErrInvalidPID) {
		return 0, err
	}
	if !pgproc.IsPostmaster(p.PID, d.Path) {
		return 0, postgres.ErrNotRunning
	}
	return p.PID, nil
}

// ServerProcesses returns the children of the running postmaster, or nil if there is no postmaster.
func (d *Dir) ServerProcesses() []pgproc.Child {
	postmaster, err := d.PostmasterPID()
	if err != nil {
		return nil
	}
	return pgproc.Children(postmaster)
}

// CheckStopped returns an error when a postmaster runs in the data directory.
func (d *Dir) CheckStopped() error {
	if pid, err := d.PostmasterPID(); err == nil {
		return fmt.Errorf("PostgreSQL is running with PID %d: stop it first", pid)
	}
	return nil
}

// IsRunningAsPrimary reports whether the running server has left recovery and accepts writes. Until the postmaster
// reports that it has started, pg_control may still be a copy of another primary's.
func (d *Dir) IsRunningAsPrimary() bool {
	if p, _ := pgproc.ReadRawPIDFile(d.Path); p.Status != "ready" && p.Status != "standby" {
		return false
	}
	c, err := ReadControl(d.Path)
	return err == nil && c.State == postgres.ControlInProduction
}

// MayBeRunning reports whether a postmaster may be running. It returns true if postmaster.pid cannot be read.
func (d *Dir) MayBeRunning() bool {
	_, err := d.PostmasterPID()
	return !errors.Is(err, postgres.ErrNotRunning)
}
