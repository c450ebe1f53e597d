// Package rest implements a node's HTTP API: a handler compatible with the REST API of Patroni 4, and the client that
// members use to query each other.
//
// Status requests are served from the node's latest [Report] and never wait for PostgreSQL or the HA loop. The package
// makes no HA decisions: it validates switchover and failover requests and writes them to the DCS, where the policy
// acts on them. It does not import package ha; ha.Node.API returns the [Node] to serve.
package rest

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
	"github.com/pgregent/pgregent/problem"
)

// Node is the node that a handler serves. All methods are safe for concurrent use.
type Node interface {
	Voter
	Operator
	// Report returns the node's latest observations and decision. It never blocks. The caller may keep the result but
	// must not modify it.
	Report() *Report
	// ReadCluster reads the current state from the DCS.
	ReadCluster(ctx context.Context) (cluster.Cluster, error)
	// WriteFailover writes the `failover` key and wakes the HA loop. If version is not nil and the key has changed, the
	// error wraps dcs.ErrConflict. An empty f clears the request.
	WriteFailover(ctx context.Context, f cluster.Failover, version *uint64) error
	// Ask polls the status of members concurrently, with a short timeout. Err is set for each unreachable member.
	Ask(ctx context.Context, members []cluster.Member) []PollResult
	// Reload rereads the local configuration, like SIGHUP, and returns when it is applied or ctx is done. The remarks
	// explain which changes have not taken effect. After an error, the old configuration remains in effect.
	Reload(ctx context.Context) (remarks []string, err error)
	// Overview returns a summary of the cluster. It is computed at most once per second.
	Overview(ctx context.Context) (Overview, error)
	// Decisions returns the latest decision records, oldest first.
	Decisions() []DecisionRecord
	// Events returns the node's events from since onward, oldest first. A zero since selects all events. If newest is
	// positive, only that many of the latest are returned.
	Events(since time.Time, newest int) events.Lines
}

// Report is a snapshot of a node's latest observations and decision. It holds everything that the read-only endpoints
// need.
type Report struct {
	// PgregentStatus is the part of the status that does not depend on the time of the request. The ages and the
	// history are unset, and Writable does not yet account for LeaderUntil.
	PgregentStatus
	Name, Scope string
	Tags        cluster.Tags

	State string // a member state such as cluster.StateRunning
	Role  string // primary, replica, ...
	// Server is the latest observation of PostgreSQL, and ObservedAt is when that observation began.
	Server     postgres.Status
	ObservedAt time.Time
	// SystemID is the cluster's system identifier, or that of the data directory while the cluster's is unknown.
	SystemID string

	// Cluster is the result of the last successful DCS read. ClusterAt is the time of that read, or zero if there was
	// none.
	Cluster   cluster.Cluster
	ClusterAt time.Time
	// Snapshot is the raw data that Cluster was decoded from.
	Snapshot dcs.Snapshot
	// ClusterFresh reports whether Cluster is younger than ttl and no read has failed since.
	ClusterFresh bool
	// StoreError is the error of the last DCS read, or empty if it succeeded.
	StoreError string
	TTL        time.Duration
	LoopWait   time.Duration
	MaxLag     int64 // maximum_lag_on_failover

	// WroteAt is when a write to the DCS last succeeded, and WritesFailingSince when DCSWriteError first occurred.
	// Each is zero if there was no such event.
	WroteAt, WritesFailingSince time.Time

	// IsLeader reports whether this node holds an unexpired lease and the `leader` key. It is valid only until
	// LeaderUntil, so that a hung HA loop cannot keep reporting leadership.
	IsLeader    bool
	LeaderUntil time.Time

	Paused          bool
	FailsafeActive  bool
	FailsafeEnabled bool
	Unlocked        bool // no leader is known
	PendingRestart  map[string]postgres.Change
	// ScheduledRestart is the pending scheduled restart, or nil.
	ScheduledRestart *RestartRequest
	// LoopAt is the start of the latest HA cycle.
	LoopAt time.Time

	LeaseLeft time.Duration
	// Operations holds the node's latest state transitions, oldest first.
	Operations []Operation
	// Counters holds counter values for /metrics, by name without the pgregent_ prefix. A name may include labels:
	// switchovers_total{reason="request",result="done"}.
	Counters map[string]float64
	// Histograms holds durations in seconds for /metrics, keyed like Counters.
	Histograms map[string]Histogram
	// Store holds the DCS client's statistics, or nil if they are unavailable.
	Store *dcs.Stats
	// CertificateExpiry maps the names of the agent's certificates to their expiry. PostgreSQL's are in Server.
	CertificateExpiry map[string]time.Time
}

// ReasonStarting is the Reason of a Report made before the node's first observation.
const ReasonStarting = "starting"

// Histogram is a distribution of durations.
type Histogram struct {
	Bounds []float64 // inclusive upper bounds of the buckets in seconds, ascending; the last bucket has none
	Counts []uint64  // per bucket, not cumulative; one more element than Bounds
	Sum    float64   // seconds
}

// Fence is the guard's report of the active fencing mechanisms and their guarantee.
type Fence struct {
	Mechanisms []string `json:"rungs"`
	// Bounded reports whether a primary stops by its lease deadline regardless of what happens to the agent.
	Bounded   bool   `json:"bounded"`
	Guarantee string `json:"guarantee"`
	Problem   string `json:"problem,omitempty"` // why a configured mechanism is inactive
	Required  bool   `json:"required,omitempty"`
}

// Status holds the parts of a GET /patroni response that other members need.
type Status struct {
	State, Role        string
	InRecovery         bool
	ServerVersion      int
	Location           wal.LSN // of a primary
	Received, Replayed wal.LSN
	HasPosition        bool // the response had an `xlog` or `wal` object, so PostgreSQL responded
	Timeline           wal.Timeline
	ReplicationState   string
	Streams            []string // application_name of each streaming standby
	Tags               cluster.Tags
	SystemID           string
	WatchdogFailed     bool
	Version            string
	Name, Scope        string          // identity of the responding member
	Pgregent           *PgregentStatus // nil for a Patroni member
}

// PgregentStatus is pgregent's extension of the status, under the key `pgregent`.
type PgregentStatus struct {
	// Instance identifies this run of the node and distinguishes two nodes with the same name. It is empty after the
	// node has stopped.
	Instance   string             `json:"instance,omitempty"`
	Version    string             `json:"version"` // pgregent version
	Reason     string             `json:"reason"`  // reason code of the last decision
	Detail     string             `json:"detail"`
	Task       string             `json:"task,omitempty"` // the running task
	Progress   *postgres.Progress `json:"task_progress,omitempty"`
	Ineligible string             `json:"unfit,omitempty"`    // why this node must not become the leader; empty if it is eligible
	Yields     bool               `json:"yields,omitempty"`   // despite Unfit, it becomes the leader if no other member can
	Problems   []string           `json:"problems,omitempty"` // conditions that need attention, one sentence each
	Epoch      uint64             `json:"epoch,omitempty"`
	StoreAge   float64            `json:"store_age"`             // seconds since the last successful DCS read; negative if none
	LeaseLeft  float64            `json:"lease_left,omitempty"`  // seconds until the leader is fenced unless it renews
	Writable   bool               `json:"writable"`              // PostgreSQL accepts writes here under the lease
	End        wal.Position       `json:"end,omitzero"`          // the end of WAL, if known, even for a stopped server
	EndAge     float64            `json:"end_age"`               // seconds since End was observed
	Reading    bool               `json:"reading_wal,omitempty"` // a replica is still reading local WAL, so End may advance
	WasPrimary bool               `json:"was_primary,omitempty"` // pg_control was last written by a primary
	// Replayed is a standby's replay position. It repeats xlog.replayed_location to show that this member uses it in
	// elections: a member that deferred to one that does not could wait forever.
	Replayed wal.LSN `json:"replayed,omitempty"`
	// ProblemDetails holds the code, cause and remedy of each entry of Problems. Earlier versions omit it; use
	// problem.Merge to read both fields.
	ProblemDetails []problem.Problem `json:"problem_details,omitempty"`
	// RolledBack reports whether the member has lost WAL that it had flushed; see policy.RolledBack.
	RolledBack bool `json:"rolled_back,omitempty"`
	// DisconnectedFrom is the stamp of the lease record whose holder this replica stopped streaming from before it read End, for
	// an early failover. MissesLeader reports that the holder's host is unreachable from this node.
	DisconnectedFrom lease.Stamp         `json:"barred,omitzero"`
	MissesLeader     bool                `json:"misses_leader,omitempty"`
	HistoryTip       wal.Timeline        `json:"history_tip,omitempty"`
	History          [][2]string         `json:"history,omitempty"` // [timeline, lsn] of each switch
	Promotions       []cluster.Promotion `json:"promotions,omitempty"`
	// Slots holds the positions of replication slots. On a replica it includes only logical slots from which a consumer
	// could resume there.
	Slots    map[string]wal.LSN `json:"slots,omitempty"`
	Archived wal.LSN            `json:"archived,omitempty"` // the leader has archived all WAL before it; 0 without an archive
	Fence    Fence              `json:"fence"`
	Failsafe *FailsafeStatus    `json:"failsafe,omitempty"` // nil if failsafe mode is off
	// LeaderHeard is when this node last saw a sign of the current leader: a lease renewal, a replicated commit or a
	// failsafe grant request. It is zero if there was none or this node is the leader.
	LeaderHeard time.Time `json:"leader_heard,omitzero"`

	// DCSReadError is why the last read of the DCS failed. DCSWriteError is why writes fail although reads succeed,
	// and DCSFailingFor for how many seconds they have. A member with either error cannot renew or acquire the lease.
	DCSReadError  string  `json:"dcs_read_error,omitempty"`
	DCSWriteError string  `json:"dcs_write_error,omitempty"`
	DCSFailingFor float64 `json:"dcs_failing_for,omitempty"`
	// DCSWriteAge is the number of seconds since a write to the DCS last succeeded; 0: none has.
	DCSWriteAge float64 `json:"dcs_write_age,omitempty"`
}

// FailsafeStatus is a node's view of failsafe mode.
type FailsafeStatus struct {
	List       []string `json:"list"`                  // the members that give grants and votes
	All        bool     `json:"all,omitempty"`         // List includes a Patroni member, so all must give a grant
	Promises   int      `json:"promises"`              // grants that a leader needs without the DCS, including its own
	Votes      int      `json:"votes"`                 // votes that a candidate needs, including its own
	PromisedTo string   `json:"promised_to,omitempty"` // the member that holds this node's grant
	NoVote     bool     `json:"no_vote,omitempty"`     // this node lost its record of grants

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

// PollResult is the result of polling one member.
type PollResult struct {
	Member string
	Status Status
	Err    error
	// Events holds the member's events (see Client.Events). It is nil if they were not requested or are unavailable.
	Events []events.Event
}

// DecisionRecord describes one HA cycle for operators and tools.
type DecisionRecord struct {
	At       time.Time     `json:"at"`
	Reason   string        `json:"reason"`
	Detail   string        `json:"detail"`
	Actions  []string      `json:"actions,omitempty"`
	Outcome  string        `json:"outcome,omitempty"` // the first failure; empty if all actions succeeded
	Duration time.Duration `json:"duration"`
	// View is the policy.View on which the decision was based. Config is the policy.Config if it differs from the
	// configuration in the DCS.
	View   any `json:"view,omitempty"`
	Config any `json:"config,omitempty"`
	// Operation is the operation that this decision completed, if any.
	Operation *Operation `json:"operation,omitempty"`
}
