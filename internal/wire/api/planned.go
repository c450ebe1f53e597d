package api

import "time"

// PlannedOperation describes a requested interruption of a member's PostgreSQL. The member stops reporting it once it
// takes longer than expected, so that it then counts as a failure.
type PlannedOperation struct {
	Kind  string    `json:"kind"` // switchover, restart, upgrade or restore
	Began time.Time `json:"began"`
	// OfLeader reports whether the member was the leader when the operation began.
	OfLeader bool `json:"of_leader,omitempty"`
	// Settling reports that the member has just finished, so that replication may not be fully restored yet.
	Settling bool `json:"settling,omitempty"`
}
