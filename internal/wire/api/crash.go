package api

import "time"

// Crash is an unexpected exit of a running PostgreSQL server. That includes the crash of a single backend.
type Crash struct {
	At    time.Time `json:"at"`
	Cause string    `json:"cause,omitempty"` // from the server's log, or else the signal; empty if unknown
}
