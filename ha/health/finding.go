package health

import (
	"slices"

	"github.com/pgregent/pgregent/problem"
)

// Severity ranks a finding. The verdict is the highest severity among the findings.
type Severity string

// Severities, in ascending order.
const (
	SeverityOK       Severity = "ok"       // as the severity of a finding: advice that does not affect the verdict
	SeverityWarning  Severity = "warning"  // an operator should act, but writes and failover work
	SeverityUnknown  Severity = "unknown"  // the state of the cluster could not be determined
	SeverityCritical Severity = "critical" // writes or failover do not work
)

// ExitStatus returns the exit status of a Nagios plugin for the verdict s.
func (s Severity) ExitStatus() int {
	return slices.Index([]Severity{SeverityOK, SeverityWarning, SeverityCritical, SeverityUnknown}, s)
}

// Finding is one condition that needs attention.
type Finding struct {
	Code     problem.Code `json:"code"`
	Severity Severity     `json:"severity"`
	Member   string       `json:"member,omitempty"` // empty if it concerns the whole cluster
	Cause    string       `json:"cause"`
	Remedy   string       `json:"remedy"`
}

// Verdict is the result of the rules of `pgregent check` for what the members have already observed. It runs no probes,
// but includes their earlier failures.
type Verdict struct {
	Severity Severity `json:"severity"`
	// Findings is sorted by descending severity, and omits those that do not affect the verdict.
	Findings []Finding `json:"findings,omitempty"`
	// FailoverPossible reports whether a member would take over if the leader failed. It is nil if that is unknown.
	FailoverPossible *bool `json:"failover_possible,omitempty"`
	// Backups is nil unless backups are known to be enabled.
	Backups *Backups `json:"backups,omitempty"`
	// Proxies lists the proxies that are connected to a member that responded, sorted by name.
	Proxies []Proxy `json:"proxies,omitempty"`
}
