package callbacks

import (
	"errors"
	"time"
)

// Primary describes the local server to [Options.CheckRoute].
type Primary struct {
	// Port is the port in the member's connection URL.
	Port int
	// StartedAt is the value of pg_postmaster_start_time(). Any role can read it, and it distinguishes this server from
	// its standbys and from other clusters.
	StartedAt time.Time
}

// ErrRouteUnverified is wrapped by an error of [Options.CheckRoute] if the test was inconclusive, for example for lack of
// a permission. The route is then reported as unknown instead of broken.
var ErrRouteUnverified = errors.New("not verified")

// RouteError is an error of [Options.CheckRoute] that has a remedy.
type RouteError struct {
	Err    error  // the external system's own error
	Remedy string // what the operator should do
}

// Error returns the text of Err.
func (e *RouteError) Error() string { return e.Err.Error() }

// Unwrap returns Err.
func (e *RouteError) Unwrap() error { return e.Err }
