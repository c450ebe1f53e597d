package health

import "time"

// MemberState is what was observed of one member.
type MemberState struct {
	Name string `json:"name"`
	// Role is the role in the DCS, such as "leader" or "sync_standby". It is empty for a member that is down, and for a former
	// leader that does not respond.
	Role string `json:"role,omitempty"`
	// Responds reports whether the member has returned its status.
	Responds bool `json:"responds"`
	// State is the state that `pgregent list` shows, such as "running", "streaming", "unreachable" or "down". A member is down
	// if it has no key in the DCS and does not respond.
	State string `json:"state"`
	// DownSince is when a member that is down was first found missing, or zero if no leader has recorded that. The member may
	// have failed earlier, because its key outlives it by up to ttl.
	DownSince time.Time `json:"down_since,omitzero"`
	// LagBytes is the leader's WAL that a standby has not received. It is nil if that is unknown.
	LagBytes *int64 `json:"lag_bytes,omitempty"`
}
