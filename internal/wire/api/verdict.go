package api

import (
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/health"
)

// ClusterObservation is the state of a cluster according to the DCS and the members' statuses.
type ClusterObservation struct {
	Scope string
	At    time.Time
	// Snapshot is the content of the DCS. If DCSErr is set, it is the last content that the observer has read.
	Snapshot dcs.Snapshot
	DCSErr   error
	Statuses []PollResult
	// Observer is the report of the observing member. It is nil if the observer is a client.
	Observer *Report
}

// Verdict is the result of the rules of `pgregent check` for what the members have already observed. It runs no probes,
// but includes their earlier failures.
type Verdict struct {
	Severity health.Severity `json:"severity"`
	// Writes says in one sentence whether applications can write.
	Writes string `json:"writes,omitempty"`
	// Findings is sorted by descending severity, and omits those that do not affect the verdict.
	Findings []health.Finding `json:"findings,omitempty"`
	// FailoverPossible reports whether a member would take over if the leader failed. It is nil if that is unknown.
	FailoverPossible *bool `json:"failover_possible,omitempty"`
	// Members holds the state of every member that has not been removed, sorted by name.
	Members []health.MemberState `json:"members,omitempty"`
	// Backups is nil unless backups are known to be enabled.
	Backups *health.Backups `json:"backups,omitempty"`
	// Proxies lists the proxies that are connected to a member that responded, sorted by name.
	Proxies []health.Proxy `json:"proxies,omitempty"`
}
