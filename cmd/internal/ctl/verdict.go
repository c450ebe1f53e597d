package ctl

import (
	"cmp"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/ha/health"
	"github.com/pgregent/pgregent/internal/diagnose/overview"
	"github.com/pgregent/pgregent/internal/wire/problemcode"
	"github.com/pgregent/pgregent/problem"
)

// printHealthFindings prints the first line of `pgregent check` for a verdict other than OK, and the causes that the
// lines about single members do not give. The caller has already printed the causes of the codes in described.
func (a *app) printHealthFindings(o overview.Overview, described ...problem.Code) {
	v := o.Verdict
	if v == nil || v.Severity == health.SeverityOK {
		return
	}
	result := health.CheckResult{Cluster: o.Scope, Findings: v.Findings}
	a.printTableFootnote(" "+a.colorize(severityColor(v.Severity), strings.ToUpper(string(v.Severity))+":")+" ",
		result.Summary()+"; run `pgregent status` for the remedy")
	for _, f := range v.Findings {
		switch {
		case isRedundantFinding(o, f), slices.Contains(described, f.Code):
		case f.Member == "":
			a.printTableFootnote("   ", f.Cause)
		default:
			a.printTableFootnote("   ", f.Member+": "+f.Cause)
		}
	}
}

// isRedundantFinding reports whether a finding repeats the summary, a member's problem, or that a member is unreachable.
func isRedundantFinding(o overview.Overview, f health.Finding) bool {
	i := slices.IndexFunc(o.Members, func(m overview.MemberOverview) bool { return m.Name == f.Member })
	if i < 0 {
		return f.Code == problemcode.NoLeader
	}
	m := o.Members[i]
	isSame := func(p problem.Problem) bool { return p.Code == f.Code }
	return !m.Reachable || slices.ContainsFunc(problem.Merge(m.ProblemDetails, m.Problems), isSame)
}

func severityColor(s health.Severity) color {
	colors := map[health.Severity]color{health.SeverityOK: green, health.SeverityWarning: yellow, health.SeverityCritical: red}
	return cmp.Or(colors[s], bold)
}

// isSurvivalMisleading reports whether the sentence that the cluster survives a failure would end the report of a critical finding,
// where it would read as an all-clear.
func isSurvivalMisleading(o overview.Overview) bool {
	v := o.Verdict
	return v != nil && v.Severity == health.SeverityCritical && v.FailoverPossible != nil && *v.FailoverPossible
}
