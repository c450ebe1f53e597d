package postgres

import (
	"errors"
)

// StartError reports that the server cannot start in its current state. Starting it again immediately does not help, as
// it would for a server that was merely killed.
type StartError struct {
	Err error
	// Damaged reports whether the cause is corrupt or missing data, so that reinitializing the member may help.
	Damaged bool
}

// Error implements error.
func (e *StartError) Error() string { return "PostgreSQL failed to start: " + e.Err.Error() }

// Unwrap returns the cause.
func (e *StartError) Unwrap() error { return e.Err }

// Is reports whether target is ErrNotRunning, which every StartError matches.
func (e *StartError) Is(target error) bool { return target == ErrNotRunning }

// Errors returned by a Controller. Test for them with errors.Is.
var (
	ErrNotRunning       = errors.New("PostgreSQL is not running")
	ErrStarting         = errors.New("PostgreSQL is starting up")
	ErrRewindImpossible = errors.New("pg_rewind cannot repair the data directory")
	ErrSystemID         = errors.New("the data directory belongs to another cluster")
	ErrMajor            = errors.New("PostgreSQL major version mismatch")
	ErrWALRemoved       = errors.New("the requested WAL has already been removed")
	ErrDataDir          = errors.New("the data directory cannot be used")
	ErrIncomplete       = errors.New("the data directory is incomplete")
)
