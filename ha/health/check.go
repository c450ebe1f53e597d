package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/pgregent/pgregent/internal/format/humanize"
	"github.com/pgregent/pgregent/internal/problemcode"
	"github.com/pgregent/pgregent/postgres"
)

// CheckResult is the one assessment of a cluster, which every command, the status page and the metrics show. Its JSON form is the
// output of `pgregent check --format json`.
type CheckResult struct {
	Verdict Severity  `json:"verdict"`
	Cluster string    `json:"cluster"`
	At      time.Time `json:"at"`
	Leader  string    `json:"leader,omitempty"`
	// Writes says in one sentence whether applications can write. It is empty if the check could not be run. Experimental.
	Writes string `json:"writes,omitempty"`
	// AcceptsWrites reports whether applications can write. It is nil if that is unknown.
	AcceptsWrites *bool `json:"accepts_writes,omitempty"`
	// Commits, Archive and Failsafe describe what commits survive, the WAL archive's backlog, and failsafe mode. Experimental.
	Commits  string `json:"commits,omitempty"`
	Archive  string `json:"archive,omitempty"`  // Experimental.
	Failsafe string `json:"failsafe,omitempty"` // Experimental.
	// Scheduled describes the scheduled switchover, if there is one. Experimental.
	Scheduled string `json:"scheduled,omitempty"`
	// StatusPage is the URL of the status page of a member that has responded, or empty. Experimental.
	StatusPage string `json:"status_page,omitempty"`
	// Members lists the members that were queried, whether or not they responded. Experimental.
	Members []string `json:"members"`
	// MemberStates holds the state of every member that has not been removed, sorted by name. Experimental.
	MemberStates []MemberState `json:"member_states,omitempty"`
	// Failover is nil if the facts do not allow a forecast. Experimental.
	Failover *Failover `json:"failover"`
	// LeaderSilence is nil if no standby remembers an overdue heartbeat. Experimental.
	LeaderSilence *LeaderSilence `json:"leader_silence,omitempty"`
	// Survival says whose loss the cluster survives. It is empty unless the DCS is embedded and the cluster has a leader.
	// Experimental.
	Survival string `json:"survival,omitempty"`
	// Sites describes the loss of each site. It is empty unless the cluster has a leader and spans at least two sites.
	// Experimental.
	Sites []SiteLossSummary `json:"sites,omitempty"`
	// Proxies lists the proxies that are connected to a member that responded, sorted by name. Experimental.
	Proxies []Proxy `json:"proxies,omitempty"`
	// Backups is nil unless backups are known to be enabled. Experimental.
	Backups  *Backups  `json:"backups,omitempty"`
	Findings []Finding `json:"findings"` // by descending severity
	// Verifications holds the results of a deep check by member. Experimental.
	Verifications map[string]postgres.Verification `json:"verifications,omitempty"`
}

// Failover is the forecast for a failure of the leader's machine or, if there is no leader, for the current election.
//
// Experimental.
type Failover struct {
	Possible  bool   `json:"possible"`
	Candidate string `json:"candidate,omitempty"`
	// OtherCandidates names the standbys that may be promoted instead of Candidate under a write load.
	OtherCandidates []string `json:"other_candidates,omitempty"`
	// ReplayBacklogBytes is the most WAL that one of the candidates must replay.
	ReplayBacklogBytes int64 `json:"replay_backlog_bytes,omitempty"`
	// MayLoseCommits reports whether acknowledged commits can be lost. LagBytes is the WAL that Candidate lacks now.
	MayLoseCommits bool  `json:"may_lose_commits"`
	LagBytes       int64 `json:"lag_bytes"`
	// UnreadySlots names the logical slots of which Candidate has no ready copy.
	UnreadySlots []string `json:"unready_slots,omitempty"`
	// BlockedSlots is as in [Forecast].
	BlockedSlots []string `json:"blocked_slots,omitempty"`
	// Unreplicated reports whether the new leader would acknowledge commits without a synchronous standby.
	Unreplicated bool `json:"unreplicated,omitempty"`
	// HeldStandbys names the standbys that the new leader would need, but whose replay is delayed or paused.
	HeldStandbys []string `json:"held_standbys,omitempty"`
	// Assumptions is as in [Forecast].
	Assumptions []string `json:"assumptions,omitempty"`
	// Obstacle explains why there would be no leader, or why Candidate would not accept writes.
	Obstacle string `json:"obstacle,omitempty"`
}

// LeaderSilence is the longest time in the last seven days for which a leader did not respond to a synchronous standby, and
// then responded again. A standby forgets it when its agent restarts.
//
// Experimental.
type LeaderSilence struct {
	Seconds float64   `json:"seconds"`
	SeenBy  string    `json:"seen_by"` // the standby
	At      time.Time `json:"at"`      // when the leader responded again
	// ToleranceSeconds is the current leader_silence_tolerance. A longer silence can cause a failover.
	ToleranceSeconds float64 `json:"tolerance_seconds"`
}

// Text formats the whole result for people. The first line is the verdict, which monitoring systems show as the status.
func (r CheckResult) Text() string { return r.label() + r.Details(true) }

// BriefText is like [CheckResult.Text], but omits the facts that need no action, only names consequences and notes, and
// shows only the [Diagnosis.FirstCauses].
//
// Experimental.
func (r CheckResult) BriefText() string { return r.label() + r.Details(false) }

func (r CheckResult) label() string { return strings.ToUpper(string(r.Verdict)) + ": " }

// lineFunc appends a formatted line to a text.
type lineFunc func(format string, args ...any)

// Details returns what follows the verdict in [CheckResult.Text] or, unless verbose is set, in [CheckResult.BriefText].
//
// Experimental.
func (r CheckResult) Details(verbose bool) string {
	var b strings.Builder
	line := func(format string, args ...any) {
		// In the output of a Nagios plugin, a vertical bar starts the performance data.
		b.WriteString(strings.ReplaceAll(replaceControlChars(fmt.Sprintf(format, args...)), "|", "/") + "\n")
	}
	line("%s", r.Summary())
	if r.Writes != "" {
		line("Writes:   %s", r.Writes)
	}
	line("Failover: %s", r.describeFailover())
	if verbose {
		r.formatFacts(line)
	}
	if len(r.Verifications) > 0 {
		line("Data:     %s", r.describeVerifications())
	}
	var notes []string
	for _, d := range Diagnose(r.Findings) {
		if d.Severity == SeverityOK && !verbose {
			notes = append(notes, d.Title())
		} else {
			d.format(line, verbose)
		}
	}
	if len(notes) > 0 {
		line("")
		line("Notes: %s; --verbose shows them", strings.Join(notes, ", "))
	}
	return b.String()
}

func (r CheckResult) formatFacts(line lineFunc) {
	if s := r.LeaderSilence; s != nil {
		line("Silence:  the leader's longest was %.2f s, seen by %s at %s; leader_silence_tolerance is %g s",
			s.Seconds, s.SeenBy, s.At.UTC().Format("2006-01-02 15:04:05 MST"), s.ToleranceSeconds)
	}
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
	if len(r.Proxies) > 0 {
		line("Proxies:  %s", describeProxies(r.Proxies))
	}
	if b := r.Backups; b != nil {
		line("Backups:  %s", b.Restorable)
		line("          last backup: %s", b.LastBackup)
		line("          last WAL archived: %s", b.LastArchived)
		line("          last restore test: %s", b.LastTest)
	}
}

func (d Diagnosis) format(line lineFunc, verbose bool) {
	label := strings.ToUpper(string(d.Severity))
	if d.Severity == SeverityOK {
		label = "NOTE"
	}
	line("")
	line("%s %s", label, d.Title())
	omitted := ""
	if !verbose {
		d.Causes, omitted = d.FirstCauses()
	}
	for i, f := range d.Causes {
		if len(d.Causes) > 1 && f.Member != "" {
			f.Cause = f.Member + ": " + f.Cause
		}
		line("  Cause:  %s", f.Cause)
		if i+1 == len(d.Causes) || d.Causes[i+1].Remedy != f.Remedy {
			line("  Remedy: %s", f.Remedy)
		}
	}
	if omitted != "" {
		line("  And %s", omitted)
	}
	if !verbose && len(d.Consequences) > 0 {
		line("  Consequences: %s", d.ConsequenceTitles())
		return
	}
	for _, f := range d.Consequences {
		line("  Consequence: %s %s", strings.ToUpper(string(f.Severity)), title(f.Code, f.Member))
		line("    %s", f.Cause)
		line("    If it remains: %s", f.Remedy)
	}
}

// maxSummaryFindings is the number of causes that the first line names.
const maxSummaryFindings = 4

// Summary names the cluster and the most severe causes among its findings.
func (r CheckResult) Summary() string {
	var titles []string
	for _, d := range Diagnose(r.Findings) {
		if d.Severity != SeverityOK {
			titles = append(titles, d.Title())
		}
	}
	titles = humanize.FirstItems(titles, maxSummaryFindings)
	switch {
	case r.Cluster == "" && len(r.Findings) > 0:
		return r.Findings[0].Cause
	case len(titles) == 0 && slices.ContainsFunc(r.Findings, func(f Finding) bool { return f.Code == problemcode.PlannedOperation }):
		return "cluster " + r.Cluster + " is in a planned operation"
	case len(titles) == 0:
		return "cluster " + r.Cluster + " is healthy"
	}
	return "cluster " + r.Cluster + ": " + strings.Join(titles, ", ")
}

func (r CheckResult) describeFailover() string {
	f := r.Failover
	switch {
	case f == nil:
		return "unknown"
	case !f.Possible:
		for _, finding := range r.Findings { // do not repeat a long explanation
			hasNoLeader := finding.Code == problemcode.NoLeader && r.Leader == ""
			if finding.Code == problemcode.FailoverImpossible || hasNoLeader {
				return fmt.Sprintf("not possible; see %s below", cmp.Or(finding.CausedBy, finding.Code))
			}
		}
		return "not possible: " + f.Obstacle
	case f.Obstacle != "":
		return f.Candidate + " would take over but not accept writes: " + f.Obstacle
	}
	loss := "no acknowledged commit would be lost"
	if f.MayLoseCommits {
		loss = fmt.Sprintf("commits that have not reached it would be lost (now %s of WAL)", humanize.Bytes(uint64(f.LagBytes)))
	}
	if slices.ContainsFunc(r.Findings, func(f Finding) bool { return f.Code == problemcode.UnloggedTables }) {
		loss += "; unlogged tables would be emptied"
	}
	predicted := Forecast{Leader: f.Candidate, OtherCandidates: f.OtherCandidates, ReplayBacklog: f.ReplayBacklogBytes,
		UnreadySlots: f.UnreadySlots, Unreplicated: f.Unreplicated, HeldStandbys: f.HeldStandbys,
		BlockedSlots: f.BlockedSlots, Assumptions: f.Assumptions}
	if logical := predicted.DescribeUnreadySlots(); logical != "" {
		loss += "; " + logical
	}
	if redundancy := predicted.DescribeRedundancy(); redundancy != "" {
		loss += "; " + redundancy
	}
	return fmt.Sprintf("%s would take over%s%s; %s", predicted.DescribeLeader(), predicted.DescribeReplay(),
		predicted.DescribeAssumptions(), loss)
}

// describeVerifications says how much data a deep check has read.
func (r CheckResult) describeVerifications() string {
	var parts []string
	for _, name := range r.Members {
		parts = append(parts, humanize.Bytes(uint64(r.Verifications[name].Bytes))+" on "+name)
	}
	return "read " + strings.Join(parts, ", ")
}

// replaceControlChars replaces control characters, which text from the DCS or a member could use to forge output.
func replaceControlChars(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, text)
}

// SiteLossSummary describes what would happen if all members of a site failed now.
//
// Experimental.
type SiteLossSummary struct {
	Name           string `json:"name"`
	IfLost         string `json:"if_lost"`
	CommitsSurvive bool   `json:"commits_survive"`  // every acknowledged commit exists outside the site
	Writes         bool   `json:"writes"`           // writes would continue without an operator
	Advice         string `json:"advice,omitempty"` // what to change beforehand; empty if nothing has to
}
