package events

import (
	"time"

	"github.com/pgregent/pgregent/ha/lease"
	"github.com/pgregent/pgregent/postgres/wal"
)

// What an Event is about.
const (
	Started   = "started"   // the member's agent began
	Ended     = "ended"     // it ended in order
	Leads     = "leads"     // the member takes writes from now on
	Stops     = "stops"     // it takes none any more
	GoesOn    = "goes-on"   // it has gone on taking writes: while its agent was away, or into another epoch
	Follows   = "follows"   // it follows Other, who takes writes
	Vacant    = "vacant"    // it sees nobody who leads
	Promoted  = "promoted"  // Other has made Timeline, says the key history, which a lost or a Patroni member has left
	Operation = "operation" // a change of its state is over; see rest.Operation
	Decided   = "decided"   // a decision on the way from one state to the next
	Silent    = "silent"    // the store did not answer the member from Since to At
	Paused    = "paused"    // the cluster is in pause from At on, or was from Since to At
	Missed    = "missed"    // Other was not among the members from Since to At
	Forgot    = "forgot"    // what the member wrote down from Since (zero: ever) to At is missing: lost or damaged
)

// Reasons of an end that no decision had ordered.
const (
	ReasonCrashed = "crashed" // PostgreSQL ended by itself
	ReasonLost    = "lost"    // the agent was not there: the machine was lost, or all of its processes
)

// Event is something that a member did, went through, or saw, as it wrote it down itself.
type Event struct {
	// At is when, by the member's wall clock: of an operation the end. Where Since is set, nobody saw the very moment:
	// it lies between the two.
	At     time.Time `json:"at"`
	Since  time.Time `json:"since,omitzero"`
	Member string    `json:"member"` // whose event it is
	What   string    `json:"what"`

	// Began is since when Other takes writes by its own word (follows, promoted); zero: it has left none.
	Began time.Time `json:"began,omitzero"`

	Epoch    uint64       `json:"epoch,omitempty"`    // of the lease that it was about
	Timeline wal.Timeline `json:"timeline,omitempty"` // leads, follows, promoted
	// Other is the other member: who is followed, who led before, whom the leadership was given to.
	Other string `json:"other,omitempty"`
	// Reason is the reason of a decision (docs/reference/reasons.md), or the kind of an operation; Detail the sentence
	// that goes with it, in which "this node" is Member.
	Reason string `json:"reason,omitempty"`
	Detail string `json:"detail,omitempty"`

	// Last is what was known of the last leader (leads, vacant), or of this member's own last life, when that has ended
	// without a word (started).
	Last *Last `json:"last,omitempty"`
	// Unseen reports whether nobody watched the server for a while since it had led before (leads, follows): it may
	// have taken writes then.
	Unseen bool `json:"unseen,omitempty"`
	// Planned reports whether the server was stopped for another member to lead (stops).
	Planned bool `json:"planned,omitempty"`

	Aside *Aside        `json:"aside,omitempty"`   // follows: what became of WAL that Other did not have
	Took  lease.Seconds `json:"seconds,omitempty"` // operation
	// Phases are those of an operation.
	Phases []Phase `json:"phases,omitempty"`
}

// Last is a leader as the member knew it that led after it, or saw that nobody did.
type Last struct {
	Member   string `json:"member,omitempty"`
	Epoch    uint64 `json:"epoch,omitempty"`
	Released bool   `json:"released,omitempty"` // it had given the lease back
	// Timeline tells the terms of a Patroni member apart, which have no epochs; 0 for others.
	Timeline wal.Timeline `json:"timeline,omitempty"`
	// Heard is when it was last heard of, and By from what: the lease record, or a commit that was replicated.
	Heard time.Time `json:"heard,omitzero"`
	By    string    `json:"by,omitempty"`
	// Version is that of the record, so that of all who have seen the same one the first counts; 0: it was a commit.
	Version uint64 `json:"version,omitempty"`
	// Taken is when the lease was taken after it, From where the WAL of the next leader began to be its own.
	Taken time.Time    `json:"taken,omitzero"`
	From  wal.Position `json:"from,omitzero"`
	// Lacked is how many bytes of its WAL are known to have been missing. Complete reports whether there were none,
	// because it was stopped in order and said where its WAL ends.
	Lacked   int64 `json:"lacked,omitempty"`
	Complete bool  `json:"complete,omitempty"`
	// RolledBack names a member whose data directory had been rolled back: the next leader, or else the last one.
	RolledBack string `json:"rolled_back,omitempty"`
	// Synchronous is the synchronous mode in force; empty: none. Kept reports whether by it no commit can have been
	// missing that was acknowledged.
	Synchronous string `json:"synchronous,omitempty"`
	Kept        bool   `json:"kept,omitempty"`
	// Patroni reports whether members that run Patroni were there in the last hour. They write down no word here, and
	// one that led for a moment need not have been seen.
	Patroni bool `json:"patroni,omitempty"`
}

// Aside is what a member that follows again had of its own.
type Aside struct {
	Fork    wal.Position `json:"fork,omitzero"` // the last position that both had
	End     wal.Position `json:"end,omitzero"`  // where its own WAL ended
	Bytes   int64        `json:"bytes,omitempty"`
	SavedTo string       `json:"saved_to,omitempty"`
	Copied  bool         `json:"copied,omitempty"` // its data was replaced as a whole; what it had is beside it
}
