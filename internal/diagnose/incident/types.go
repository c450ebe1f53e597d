package incident

import (
	"time"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Leadership is an interval during which one member was the primary. It began no later than From and ended no earlier than
// Until, so Until can precede From if it was noticed only when it was over.
type Leadership struct {
	Member   string       `json:"member"`
	Epoch    uint64       `json:"epoch"`
	Timeline wal.Timeline `json:"timeline,omitempty"`
	From     time.Time    `json:"from"`
	Until    time.Time    `json:"until,omitzero"` // zero if ongoing
	// ApproximateStart reports that the start was not observed. From is then when the member was first known to be the
	// primary.
	ApproximateStart bool `json:"approximate_start,omitempty"`
	// PresumedEnd reports that the end was not observed. Until is then a lower bound: when the member was last known to be
	// the primary, or, if only its promotion was noticed, when its predecessor was.
	PresumedEnd bool `json:"presumed_end,omitempty"`
}

// Kinds of outages.
const (
	KindSwitchover = "switchover" // the leader handed over, on request or because it shut down gracefully
	KindFailover   = "failover"   // the leader failed and another member took over
	KindRestart    = "restart"    // the leader's PostgreSQL exited or was restarted, and the same member continued
	KindFence      = "fence"      // the leader was stopped for lack of a valid lease, and the same member continued
	KindRestore    = "restore"    // the next leader's data was restored from a backup, by hand or by a restore in place
	KindUnknown    = "unknown"    // the events do not show what happened
	KindVacancy    = "vacancy"    // no later primary is recorded
)

// Outage is an interval during which the cluster had no primary. A switchover also causes a short one. Commits can be blocked
// for longer, while a primary has no synchronous standby.
type Outage struct {
	Kind string `json:"kind"`
	// Began is the last time at which the previous primary is known to have accepted writes. If that primary was cut off from
	// its synchronous standbys, Began is when its successor last heard from it.
	// Ended is when To was first known to be the primary. The outage lies between these times, so their difference is an
	// upper bound. The outages before and after a term of which only the promotion was noticed therefore overlap.
	// Ended is zero if no later primary is recorded.
	Began time.Time `json:"began"`
	Ended time.Time `json:"ended,omitzero"`
	// StandbyWait is how long after Ended the commits of To waited for a synchronous standby at most. It is 0 if no end of such
	// a wait is recorded.
	StandbyWait events.Seconds `json:"standby_wait,omitempty"`
	// Missing names those of From and To that have no events for this time, because they are or were down, run Patroni, or
	// have a log that was lost or rolled back.
	Missing []string `json:"missing,omitempty"`
	// UnrecordedLeaders is the number of times that the lease is known to have been acquired during the outage without a record
	// of a primary. Usually these attempts failed, but one may have accepted writes for a while.
	UnrecordedLeaders int `json:"unrecorded_leaders,omitempty"`
	// Patroni reports that a Patroni member, which records no events, may have accepted writes during the outage.
	Patroni bool   `json:"patroni,omitempty"`
	From    string `json:"from,omitempty"` // the previous primary
	To      string `json:"to,omitempty"`   // the next primary; empty if there is none yet

	// Cause, Why, After, Commits, Advice and Caveat are human-readable sentences. Each is empty if unknown.
	Cause string `json:"cause,omitempty"` // why the previous leader stopped
	// Reason is the code for Cause: the reason of a decision (docs/reference/reasons.md), crashed, or shut-down. It is empty
	// if the cause was not recorded.
	Reason string `json:"reason,omitempty"`
	Why    string `json:"why,omitempty"`   // why To was chosen
	After  string `json:"after,omitempty"` // what happened to From afterward
	// Commits describes waits for a synchronous standby before and after the outage.
	Commits string `json:"commits,omitempty"`
	// Advice explains whether the outage may recur, and how to prevent or shorten it.
	Advice string `json:"advice,omitempty"`
	// Caveat says whose events are missing; see Missing, UnrecordedLeaders and Patroni.
	Caveat string `json:"caveat,omitempty"`

	Loss      Loss       `json:"loss"`
	Decisions []Decision `json:"decisions,omitempty"` // decisions around the outage, oldest first
}

// Loss describes the acknowledged data that was lost in an outage.
type Loss struct {
	// Certain reports whether the loss is known to be exactly Bytes of WAL, possibly 0. It is unknown if the previous
	// leader never came back to show what it had.
	Certain bool   `json:"certain"`
	Bytes   int64  `json:"bytes,omitempty"`
	Text    string `json:"text"` // the loss as a sentence, including where the WAL was saved
	// Slots names the logical slots whose consumers may have missed changes, even if no WAL was lost.
	Slots []string `json:"slots,omitempty"`
	// Subscriptions names the subscriptions that may have lost rows which they had confirmed to their publishers.
	Subscriptions []string `json:"subscriptions,omitempty"`
}

// Decision is a decision from a member's event log.
type Decision struct {
	At     time.Time `json:"at"`
	Member string    `json:"member"`
	Reason string    `json:"reason"` // a reason code; see docs/reference/reasons.md
	Detail string    `json:"detail"`
}
