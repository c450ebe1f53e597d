package postgres

import (
	"errors"
)

// StartError says that a server cannot be started as things are. Trying again at once does not help, as it does with
// one that was killed.
type StartError struct {
	Err error
	// Damaged reports whether it is for what is, or is missing, in the data directory, so that a new copy may help.
	Damaged bool
}

// Error implements error.
func (e *StartError) Error() string { return "PostgreSQL cannot be started: " + e.Err.Error() }

// Unwrap gives the reason.
func (e *StartError) Unwrap() error { return e.Err }

// Is reports whether it is a kind of ErrNotRunning, too.
func (e *StartError) Is(target error) bool { return target == ErrNotRunning }

// Errors.
var (
	ErrNotRunning       = errors.New("postgresql is not running")
	ErrStarting         = errors.New("postgresql is starting up")
	ErrRewindImpossible = errors.New("pg_rewind cannot repair this")
	ErrSystemID         = errors.New("the data directory belongs to another cluster")
	ErrMajor            = errors.New("the major versions differ")
	ErrWALRemoved       = errors.New("the server has removed this part of its WAL")
	ErrDataDir          = errors.New("the data directory cannot be used")
	ErrIncomplete       = errors.New("the data directory is incomplete")
)
