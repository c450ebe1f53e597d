// Package check implements `pgregent check`, which reduces the state of a cluster to one verdict and a list of findings.
//
// [Collect] gathers [Facts] from the DCS and the members within a deadline. [Evaluate] is a pure function of those
// facts. [Judge] applies the same rules on behalf of the agent. docs/tasks/check.md describes the finding codes.
package check

import (
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/ha/health"
)

// Severity ranks a finding. The verdict is the highest severity among the findings.
type Severity = health.Severity

// Severities, in ascending order. Package health documents them.
const (
	OK       = health.SeverityOK
	Warning  = health.SeverityWarning
	Unknown  = health.SeverityUnknown
	Critical = health.SeverityCritical
)

func rank(s Severity) int { return slices.Index([]Severity{OK, Warning, Unknown, Critical}, s) }

// The results of a check. Package health documents them.
type (
	Result   = health.CheckResult
	Finding  = health.Finding
	Failover = health.Failover
)

// FailedResult returns the result of a check that could not be run, for example because of an invalid option.
func FailedResult(err error, at time.Time) Result {
	finding := Finding{Code: codeCheckFailed, Severity: Unknown, Cause: oneLine(err.Error()),
		Remedy: "correct the command line or the configuration file; see `pgregent check --help`"}
	return Result{Verdict: Unknown, At: at, Members: []string{}, Findings: []Finding{finding}}
}

// oneLine joins the lines of an error message.
func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }
