package health

import (
	"cmp"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/problem"
)

// Diagnosis is one cause, together with the findings that follow from it.
type Diagnosis struct {
	Code problem.Code
	// Severity is the highest severity among Causes and Consequences.
	Severity Severity
	// Causes holds the findings that have Code and follow from no other. In it and in Consequences, findings that differ only in
	// their member are merged. Member is then a list, as in "pg2, pg3".
	Causes       []Finding
	Consequences []Finding
}

// Diagnose reduces findings to their causes. If the findings are sorted by descending severity, so is the result.
func Diagnose(findings []Finding) (all []Diagnosis) {
	for _, f := range mergeMembers(findings) {
		code := cmp.Or(f.CausedBy, f.Code)
		// A note does not share the diagnosis of an alarm with the same code.
		isSame := func(d Diagnosis) bool {
			return d.Code == code && (d.Severity == SeverityOK) == (f.Severity == SeverityOK)
		}
		i := slices.IndexFunc(all, isSame)
		if i < 0 {
			i = len(all)
			all = append(all, Diagnosis{Code: code, Severity: f.Severity})
		}
		if f.CausedBy == "" {
			all[i].Causes = append(all[i].Causes, f)
		} else {
			all[i].Consequences = append(all[i].Consequences, f)
		}
	}
	return all
}

// Title returns the code and the members of the causes, as in "restart_pending (pg2, pg3)".
func (d Diagnosis) Title() string {
	var members []string
	for _, f := range d.Causes {
		for name := range strings.SplitSeq(f.Member, ", ") { // mergeMembers may have joined several.
			if name != "" && !slices.Contains(members, name) {
				members = append(members, name)
			}
		}
	}
	return findingTitle(Finding{Code: d.Code, Member: strings.Join(members, ", ")})
}

// ConsequenceTitles names the consequences, as in "failover_impossible, not_streaming (pg2, pg3)".
func (d Diagnosis) ConsequenceTitles() string {
	consequences := slices.Clone(d.Consequences)
	for i := range consequences {
		consequences[i].CausedBy = ""
	}
	var titles []string
	for _, group := range Diagnose(consequences) {
		titles = append(titles, group.Title())
	}
	return strings.Join(titles, ", ")
}

func findingTitle(f Finding) string {
	if f.Member == "" {
		return string(f.Code)
	}
	return string(f.Code) + " (" + f.Member + ")"
}

// mergeMembers merges findings that differ only in their member. "on NAME" in their texts then becomes "on each of them".
func mergeMembers(findings []Finding) (merged []Finding) {
	var anonymous []Finding // the elements of merged without their members
	for _, f := range findings {
		key := f
		key.Member = ""
		if f.Member != "" {
			key.Cause = strings.ReplaceAll(f.Cause, "on "+f.Member, "on each of them")
			key.Remedy = strings.ReplaceAll(f.Remedy, "on "+f.Member, "on each of them")
		}
		if i := slices.Index(anonymous, key); i >= 0 {
			merged[i].Member += ", " + f.Member
			merged[i].Cause, merged[i].Remedy = key.Cause, key.Remedy
		} else {
			anonymous = append(anonymous, key)
			merged = append(merged, f)
		}
	}
	return merged
}
