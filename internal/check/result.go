// Package check implements `pgregent check`, which reduces the state of a cluster to one verdict and a list of findings.
//
// [Collect] gathers [Facts] from the DCS and the members within a deadline. [Evaluate] is a pure function of those
// facts. [Judge] applies the same rules on behalf of the agent. docs/tasks/check.md describes the finding codes.
package check

import (
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/internal/forecast"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/problem"
)

// Severity ranks a finding. The verdict is the highest severity among the findings.
type Severity = api.Severity

// Severities, in ascending order. Package api documents them.
const (
	OK       = api.SeverityOK
	Warning  = api.SeverityWarning
	Unknown  = api.SeverityUnknown
	Critical = api.SeverityCritical
)

func rank(s Severity) int { return slices.Index([]Severity{OK, Warning, Unknown, Critical}, s) }

// Finding is one condition that needs attention.
type Finding = api.Finding

// Failover is the forecast for a failure of the leader's machine or, if there is no leader, for the current election.
type Failover struct {
	Possible  bool   `json:"possible"`
	Candidate string `json:"candidate,omitempty"`
	// OutageSeconds is the approximate longest interruption of writes.
	OutageSeconds float64 `json:"outage_seconds,omitempty"`
	// OtherCandidates names the standbys that may be promoted instead of Candidate under a write load.
	OtherCandidates []string `json:"other_candidates,omitempty"`
	// ReplayBacklogBytes is the most WAL that one of the candidates must replay. OutageSeconds excludes the time for it.
	ReplayBacklogBytes int64 `json:"replay_backlog_bytes,omitempty"`
	// MayLoseCommits reports whether acknowledged commits can be lost. LagBytes is the WAL that Candidate lacks now.
	MayLoseCommits bool  `json:"may_lose_commits"`
	LagBytes       int64 `json:"lag_bytes"`
	// UnreadySlots names the logical slots of which Candidate has no ready copy.
	UnreadySlots []string `json:"unready_slots,omitempty"`
	// Unreplicated reports whether the new leader would acknowledge commits without a synchronous standby.
	Unreplicated bool `json:"unreplicated,omitempty"`
	// HeldStandbys names the standbys that the new leader would need, but whose replay is delayed or paused.
	HeldStandbys []string `json:"held_standbys,omitempty"`
	// Obstacle explains why there would be no leader, or why Candidate would not accept writes.
	Obstacle string `json:"obstacle,omitempty"`
}

// Result is the outcome of a check. Its JSON form is the output of `pgregent check --format json`.
type Result struct {
	Verdict Severity  `json:"verdict"`
	Cluster string    `json:"cluster"`
	At      time.Time `json:"at"`
	Leader  string    `json:"leader,omitempty"`
	// Members lists the members that were queried, whether or not they responded.
	Members []string `json:"members"`
	// Failover is nil if the facts do not allow a forecast.
	Failover *Failover `json:"failover"`
	// Survival says whose loss the cluster survives. It is empty unless the DCS is embedded and the cluster has a leader.
	Survival string `json:"survival,omitempty"`
	// Sites describes the loss of each site. It is empty unless the cluster has a leader and spans at least two sites.
	Sites    []api.SiteOverview `json:"sites,omitempty"`
	Findings []Finding          `json:"findings"` // by descending severity
	// Verifications holds the results of a deep check by member.
	Verifications map[string]postgres.Verification `json:"verifications,omitempty"`
}

// FailedResult returns the result of a check that could not be run, for example because of an invalid option.
func FailedResult(err error, at time.Time) Result {
	finding := Finding{Code: codeCheckFailed, Severity: Unknown, Cause: oneLine(err.Error()),
		Remedy: "correct the command line or the configuration file; see `pgregent check --help`"}
	return Result{Verdict: Unknown, At: at, Members: []string{}, Findings: []Finding{finding}}
}

// Text formats the result for people. The first line is the verdict, which monitoring systems show as the status.
func (r Result) Text() string {
	var b strings.Builder
	line := func(format string, args ...any) {
		// In the output of a Nagios plugin, a vertical bar starts the performance data.
		b.WriteString(strings.ReplaceAll(replaceControlChars(fmt.Sprintf(format, args...)), "|", "/") + "\n")
	}
	groups := groupFindings(r.Findings)
	line("%s: %s", strings.ToUpper(string(r.Verdict)), r.Summary())
	line("Failover: %s", r.describeFailover())
	if r.Survival != "" {
		line("Survival: %s", r.Survival)
	}
	for _, site := range r.Sites {
		line("Site:     if %s is lost, %s", site.Name, site.IfLost)
	}
	if len(r.Members) > 0 {
		members := slices.Clone(r.Members)
		if i := slices.Index(members, r.Leader); i >= 0 {
			members[i] += " (leader)"
		}
		line("Members:  %s", strings.Join(members, ", "))
	}
	if len(r.Verifications) > 0 {
		line("Data:     %s", r.describeVerifications())
	}
	for _, g := range groups {
		label := strings.ToUpper(string(g.Severity))
		if g.Severity == OK {
			label = "NOTE"
		}
		line("")
		line("%s %s", label, title(g))
		line("  Cause:  %s", g.Cause)
		line("  Remedy: %s", g.Remedy)
	}
	return b.String()
}

// maxSummaryFindings is the number of findings that the first line names.
const maxSummaryFindings = 4

// Summary names the cluster and its most severe findings.
func (r Result) Summary() string {
	var titles []string
	for _, g := range groupFindings(r.Findings) {
		if g.Severity != OK && !slices.Contains(titles, title(g)) {
			titles = append(titles, title(g))
		}
	}
	if more := len(titles) - maxSummaryFindings; more > 0 {
		titles = append(titles[:maxSummaryFindings], fmt.Sprintf("and %d more", more))
	}
	switch {
	case r.Cluster == "":
		return r.Findings[0].Cause
	case len(titles) == 0 && slices.ContainsFunc(r.Findings, func(f Finding) bool { return f.Code == codePlannedOperation }):
		return "cluster " + r.Cluster + " is in a planned operation"
	case len(titles) == 0:
		return "cluster " + r.Cluster + " is healthy"
	}
	return "cluster " + r.Cluster + ": " + strings.Join(titles, ", ")
}

func title(f Finding) string {
	if f.Member == "" {
		return string(f.Code)
	}
	return fmt.Sprintf("%s (%s)", f.Code, f.Member)
}

// groupFindings merges findings that differ only in their member. Member is then a list.
func groupFindings(findings []Finding) (groups []Finding) {
	for _, f := range findings {
		i := slices.IndexFunc(groups, func(g Finding) bool {
			g.Member = f.Member
			return g == f
		})
		if i < 0 {
			groups = append(groups, f)
		} else {
			groups[i].Member += ", " + f.Member
		}
	}
	return groups
}

func (r Result) describeFailover() string {
	f := r.Failover
	switch {
	case f == nil:
		return "unknown"
	case !f.Possible:
		for _, finding := range r.Findings { // do not repeat a long explanation
			if finding.Code == codeFailoverImpossible || finding.Code == problem.NoLeader {
				return fmt.Sprintf("not possible; see %s below", finding.Code)
			}
		}
		return "not possible: " + f.Obstacle
	case f.Obstacle != "":
		return f.Candidate + " would take over but not accept writes: " + f.Obstacle
	}
	loss := "no acknowledged commit would be lost"
	if f.MayLoseCommits {
		loss = fmt.Sprintf("commits that have not reached it would be lost (now %s of WAL)", formatBytes(uint64(f.LagBytes)))
	}
	predicted := forecast.Forecast{Leader: f.Candidate, OtherCandidates: f.OtherCandidates, ReplayBacklog: f.ReplayBacklogBytes,
		UnreadySlots: f.UnreadySlots, Unreplicated: f.Unreplicated, HeldStandbys: f.HeldStandbys}
	if slots := predicted.DescribeUnreadySlots(); slots != "" {
		loss += "; " + slots
	}
	if redundancy := predicted.DescribeRedundancy(); redundancy != "" {
		loss += "; " + redundancy
	}
	return fmt.Sprintf("%s would take over within %.1f s%s; %s", predicted.DescribeLeader(), f.OutageSeconds,
		predicted.DescribeReplay(), loss)
}

// formatBytes formats a size in PostgreSQL's units, which are powers of 1024.
func formatBytes(n uint64) string {
	units := []string{"bytes", "kB", "MB", "GB", "TB"}
	for n >= 10<<10 && len(units) > 1 {
		n >>= 10
		units = units[1:]
	}
	return fmt.Sprintf("%d %s", n, units[0])
}

// oneLine joins the lines of an error message.
func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }

// replaceControlChars replaces control characters, which text from the DCS or a member could use to forge output.
func replaceControlChars(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, text)
}
