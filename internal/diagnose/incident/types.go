package incident

import (
	"time"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Leadership is an interval during which one member accepted writes.
type Leadership struct {
	Member   string       `json:"member"`
	Epoch    uint64       `json:"epoch"`
	Timeline wal.Timeline `json:"timeline,omitempty"`
	From     time.Time    `json:"from"`
	Until    time.Time    `json:"until,omitzero"` // zero if ongoing
	// ApproximateStart reports that the start was not observed. From is then when the member was first seen as the
	// primary.
	ApproximateStart bool `json:"approximate_start,omitempty"`
	// PresumedEnd reports that the end was not observed. Until is then the member's last sign of activity; it may have
	// accepted writes slightly longer.
	PresumedEnd bool `json:"presumed_end,omitempty"`
}

// Kinds of outages.
const (
	KindSwitchover = "switchover" // the leader handed over, on request or because it shut down gracefully
	KindFailover   = "failover"   // the leader failed and another member took over
	KindRestart    = "restart"    // the leader's PostgreSQL exited or was restarted, and the same member continued
	KindRestore    = "restore"    // the next leader's data was restored from a backup, by hand or by a restore in place
	KindVacancy    = "vacancy"    // the outage is ongoing
)

// Outage is an interval during which no member could commit. A switchover also causes a short one.
type Outage struct {
	Kind  string    `json:"kind"`
	Began time.Time `json:"began"`
	Ended time.Time `json:"ended,omitzero"` // zero if ongoing
	// StandbyWait is the last part of the outage, in which To was the primary but had no synchronous standby for its
	// commits. It is 0 until that wait has ended.
	StandbyWait events.Seconds `json:"standby_wait,omitempty"`
	// Released reports that From released the lease, so that To did not wait for it to expire.
	Released bool `json:"released,omitempty"`
	// AtMost reports that the duration is an upper bound, for example because Began is only the previous leader's last
	// sign of activity.
	AtMost bool `json:"at_most,omitempty"`
	// By is the member that presumes the outage because it can reach neither the leader nor the DCS. It is empty if the
	// outage comes from the event logs.
	By string `json:"by,omitempty"`
	// UnrecordedLeaders is the number of times that the lease was acquired during the outage by members that left no
	// record of it. Usually these attempts failed, but one may have accepted writes for a while.
	UnrecordedLeaders int `json:"unrecorded_leaders,omitempty"`
	// Patroni reports that a Patroni member, which records no events, may have accepted writes during the outage.
	Patroni bool   `json:"patroni,omitempty"`
	From    string `json:"from,omitempty"` // the previous leader; empty if unknown
	To      string `json:"to,omitempty"`   // the next leader; empty if there is none yet

	// Cause, Why, After, Advice and Caveat are human-readable sentences. Each is empty if unknown.
	Cause string `json:"cause,omitempty"` // why the previous leader stopped
	// Reason is the code for Cause: the reason of a decision (docs/reference/reasons.md), crashed, or lost.
	Reason string `json:"reason,omitempty"`
	Why    string `json:"why,omitempty"`   // why To was chosen
	After  string `json:"after,omitempty"` // what happened to From afterward
	// Advice explains whether the outage may recur, and how to prevent or shorten it.
	Advice string `json:"advice,omitempty"`
	// Caveat warns that another member may have accepted writes during the outage; see UnrecordedLeaders and Patroni.
	Caveat string `json:"caveat,omitempty"`

	Loss         Loss           `json:"loss"`
	Phases       []events.Phase `json:"phases,omitempty"`        // where the time was spent, in order
	PhaseSummary string         `json:"phase_summary,omitempty"` // Phases as a sentence
	Decisions    []Decision     `json:"decisions,omitempty"`     // decisions around the outage, oldest first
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
