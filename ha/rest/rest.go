// Package rest is the HTTP API of a node: a handler that speaks Patroni 4's REST interface (reference section 2), and
// the client that nodes ask each other with.
//
// Every answer to a question about the node comes from its last Report, without waiting for PostgreSQL or the loop. The
// package decides nothing: requests for a switchover or failover are checked, written into the store, and left to the
// policy. It does not import package ha, which implements Node and uses the client.
package rest

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/ha/lease"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Node is the node that a handler serves. All methods may be called from any goroutine.
type Node interface {
	Voter
	Operator
	// Report is what the node last saw and decided. It never blocks, and the caller may keep but not change it.
	Report() *Report
	// ReadCluster reads the store now.
	ReadCluster(ctx context.Context) (cluster.Cluster, error)
	// WriteFailover writes the key `failover` and wakes the loop. version nil writes unconditionally; otherwise a
	// changed key is an error for which errors.Is(err, dcs.ErrConflict) holds. An empty f clears the request.
	WriteFailover(ctx context.Context, f cluster.Failover, version *uint64) error
	// Ask asks members for their status, all at once, each with a short deadline; an unreachable one has Err.
	Ask(ctx context.Context, members []cluster.Member) []Answer
	// Reload reads the local configuration again, as SIGHUP does, and returns when it is in force, or with ctx. The
	// remarks say what of it does not count yet, and why; after an error the old one is in force.
	Reload(ctx context.Context) (remarks []string, err error)
	// Overview says how the cluster is, and why: made once a second at most, whoever asks.
	Overview(ctx context.Context) (Overview, error)
	// Decisions are the last decision records, oldest first.
	Decisions() []DecisionRecord
	// Events are what the node remembers from a time on, oldest first; zero: everything. Of more than newest events
	// only the last ones count; 0: all do.
	Events(since time.Time, newest int) events.Lines
}

// Report is what a node last saw and decided: everything that the read-only endpoints need.
type Report struct {
	// PgregentStatus is the part of the answer that is the same for everybody: without the ages and the history, and
	// Writable before LeaderUntil is looked at.
	PgregentStatus
	Name, Scope string
	Tags        cluster.Tags

	State string // reference section 1.5: member state
	Role  string // primary, replica, ...
	// Server is the last observation of PostgreSQL, and LookedAt when it was begun.
	Server   postgres.Status
	LookedAt time.Time
	// SystemID is the cluster's, or the data directory's while the cluster's is not known.
	SystemID string

	// Cluster is the last successful read of the store; ClusterAt when it was made, zero when never.
	Cluster   cluster.Cluster
	ClusterAt time.Time
	// Snapshot is what Cluster was made from.
	Snapshot dcs.Snapshot
	// ClusterFresh reports whether it is younger than ttl and no read has failed since.
	ClusterFresh bool
	// StoreError is why the last read failed; empty: it did not.
	StoreError string
	TTL        time.Duration
	LoopWait   time.Duration
	MaxLag     int64 // maximum_lag_on_failover

	// WroteAt is when a write to the DCS last succeeded, and WritesFailingSince when DCSWriteError first occurred.
	// Each is zero if there was no such event.
	WroteAt, WritesFailingSince time.Time

	// IsLeader reports whether this node holds the lease and `leader`, with time left. LeaderUntil bounds it: after
	// this moment the answer is no, also when the loop hangs (hazard A6).
	IsLeader    bool
	LeaderUntil time.Time

	Paused          bool
	FailsafeActive  bool
	FailsafeEnabled bool
	Unlocked        bool // no leader is known
	PendingRestart  map[string]postgres.Change
	// ScheduledRestart is the restart that waits for its time; nil: none.
	ScheduledRestart *RestartRequest
	// LoopAt is when the loop last began a turn.
	LoopAt time.Time

	LeaseLeft time.Duration
	// Operations are the last changes of this node's state, oldest first.
	Operations []Operation
	// Counters are shown in /metrics, name to value, names without the pgregent_ prefix. A name may bring labels:
	// switchovers_total{reason="request",result="done"}.
	Counters map[string]float64
	// Histograms are shown in /metrics in the same way; their values are seconds.
	Histograms map[string]Histogram
	// Store is what the store's client counted; nil: not known.
	Store *dcs.Stats
	// CertificateExpiry maps the names of the agent's certificates to their expiry. PostgreSQL's are in Server.
	CertificateExpiry map[string]time.Time
}

// ReasonStarting is the Reason of a Report that was made before the node has looked at anything.
const ReasonStarting = "starting"

// Histogram is how long something took.
type Histogram struct {
	Bounds []float64 // inclusive upper bounds of the buckets in seconds, ascending; the last bucket has none
	Counts []uint64  // one more than Bounds, each value in one bucket only
	Sum    float64   // seconds
}

// Fence is what the guard says of itself: the means that are active, and what they give.
type Fence struct {
	Rungs []string `json:"rungs"`
	// Bounded reports whether a primary ends by its deadline whatever happens to the agent.
	Bounded   bool   `json:"bounded"`
	Guarantee string `json:"guarantee"`
	Problem   string `json:"problem,omitempty"` // why a means that was asked for is not active
	Required  bool   `json:"required,omitempty"`
}

// Status is a node's answer to GET /patroni, as far as peers need it (reference section 2.3).
type Status struct {
	State, Role        string
	InRecovery         bool
	ServerVersion      int
	Location           wal.LSN // of a primary
	Received, Replayed wal.LSN
	HasPosition        bool // an `xlog` or `wal` object was there: the peer's PostgreSQL answered it
	Timeline           wal.Timeline
	ReplicationState   string
	Streams            []string // who streams from it, by application_name
	Tags               cluster.Tags
	SystemID           string
	WatchdogFailed     bool
	Version            string
	Name, Scope        string          // who answers
	Pgregent           *PgregentStatus // nil: a Patroni member
}

// PgregentStatus is our own part of the answer, under the key `pgregent`.
type PgregentStatus struct {
	// Instance is of this run of the node: two that answer under one name differ in it. Empty: it has ended.
	Instance   string             `json:"instance,omitempty"`
	Version    string             `json:"version"` // our own
	Reason     string             `json:"reason"`  // of the last decision
	Detail     string             `json:"detail"`
	Task       string             `json:"task,omitempty"` // the long action that runs
	Progress   *postgres.Progress `json:"task_progress,omitempty"`
	Unfit      string             `json:"unfit,omitempty"`    // why this node must not lead; empty: it may
	Yields     bool               `json:"yields,omitempty"`   // ... but it does when no other member can
	Problems   []string           `json:"problems,omitempty"` // what needs an operator's eye, a sentence each
	Epoch      uint64             `json:"epoch,omitempty"`
	StoreAge   float64            `json:"store_age"`             // seconds since the store last answered; negative: never
	LeaseLeft  float64            `json:"lease_left,omitempty"`  // seconds until a leader that is not heard of ends
	Writable   bool               `json:"writable"`              // PostgreSQL accepts writes here under the lease
	End        wal.Position       `json:"end,omitzero"`          // where the WAL ends, also of a stopped server when known
	EndAge     float64            `json:"end_age"`               // seconds since it was looked
	Reading    bool               `json:"reading_wal,omitempty"` // a replica still reads its own WAL, which may end later
	WasPrimary bool               `json:"was_primary,omitempty"` // pg_control was last written by a primary
	// Replayed is a standby's replay position. It repeats xlog.replayed_location to show that this member uses it in
	// elections: a member that deferred to one that does not could wait forever.
	Replayed wal.LSN `json:"replayed,omitempty"`
	// RolledBack reports whether the member has lost WAL that it had flushed; see policy.RolledBack.
	RolledBack bool `json:"rolled_back,omitempty"`
	// Barred is the stamp of the lease record from whose holder this replica receives nothing since End was read (rule
	// R15); MissesLeader says that the holder's machine answers this node nothing.
	Barred       lease.Stamp         `json:"barred,omitzero"`
	MissesLeader bool                `json:"misses_leader,omitempty"`
	HistoryTip   wal.Timeline        `json:"history_tip,omitempty"`
	History      [][2]string         `json:"history,omitempty"` // [timeline, lsn] of each switch
	Promotions   []cluster.Promotion `json:"promotions,omitempty"`
	// Slots are the positions of replication slots; on a replica only of logical ones with which a consumer can go on
	// there.
	Slots    map[string]wal.LSN `json:"slots,omitempty"`
	Archived wal.LSN            `json:"archived,omitempty"` // a leader's archive has all WAL before it; 0: there is none
	Fence    Fence              `json:"fence"`
	Failsafe *FailsafeStatus    `json:"failsafe,omitempty"` // nil: off
	// LeaderHeard is when this node last heard of the one that leads now: a renewal of its lease, a commit that was
	// replicated, or a question for a promise; zero: not yet, or it leads itself.
	LeaderHeard time.Time `json:"leader_heard,omitzero"`

	// DCSReadError is why the last read of the DCS failed. DCSWriteError is why writes fail although reads succeed,
	// and DCSFailingFor for how many seconds they have. A member with either error cannot renew or acquire the lease.
	DCSReadError  string  `json:"dcs_read_error,omitempty"`
	DCSWriteError string  `json:"dcs_write_error,omitempty"`
	DCSFailingFor float64 `json:"dcs_failing_for,omitempty"`
	// DCSWriteAge is the number of seconds since a write to the DCS last succeeded; 0: none has.
	DCSWriteAge float64 `json:"dcs_write_age,omitempty"`
}

// FailsafeStatus is what a node knows of failsafe mode (lease rules R12 to R14).
type FailsafeStatus struct {
	List       []string `json:"list"`                  // the members that promise and vote
	All        bool     `json:"all,omitempty"`         // a Patroni member is among them, so that all must promise
	Promises   int      `json:"promises"`              // how many a leader without the store needs, itself included
	Votes      int      `json:"votes"`                 // how many a taker needs, itself included
	PromisedTo string   `json:"promised_to,omitempty"` // whom this node leaves alone
	NoVote     bool     `json:"no_vote,omitempty"`     // this node lost its memory of promises

	// PromisedFor is the number of seconds until the grant to PromisedTo expires. The member does not vote until then.
	PromisedFor float64 `json:"promised_for,omitempty"`
	// PromisedToPatroni reports whether that grant was requested with POST /failsafe.
	PromisedToPatroni bool `json:"promised_to_patroni,omitempty"`
	// RefusesHolder reports whether an outstanding grant or vote keeps the member from giving the lease holder a grant.
	RefusesHolder bool `json:"refuses_holder,omitempty"`
	// Ballot lists the members that this member would ask for votes to acquire the lease now, and BallotVotes is how
	// many votes it would need. Both are empty if it needs none.
	Ballot      []string `json:"ballot,omitempty"`
	BallotVotes int      `json:"ballot_votes,omitempty"`
}

// Answer is what asking one member brought.
type Answer struct {
	Member string
	Status Status
	Err    error
	// Events are what the member remembers (Client.Events); nil: it does not say, or was not asked for that.
	Events []events.Event
}

// DecisionRecord is one turn of the loop, for people and tools.
type DecisionRecord struct {
	At       time.Time     `json:"at"`
	Reason   string        `json:"reason"`
	Detail   string        `json:"detail"`
	Actions  []string      `json:"actions,omitempty"`
	Outcome  string        `json:"outcome,omitempty"` // empty: all done; otherwise the first failure
	Duration time.Duration `json:"duration"`
	// View is all that the decision rested on, a policy.View, and Config the policy.Config where it differs from what
	// the store held: see policy.Question.
	View   any `json:"view,omitempty"`
	Config any `json:"config,omitempty"`
	// Operation is what ended with this decision.
	Operation *Operation `json:"operation,omitempty"`
}
