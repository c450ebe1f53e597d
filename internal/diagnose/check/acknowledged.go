package check

import (
	"regexp"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/problem"
)

// demoteAcknowledgedWarnings turns the warnings that the setting acknowledged_findings names into notes. They stay in the
// output, and more severe findings are not affected, so that a change of the setting cannot hide an outage.
func (e *evaluation) demoteAcknowledgedWarnings() {
	for i, f := range e.findings {
		if f.Severity == Warning && slices.Contains(e.clusterState.Config.AcknowledgedFindings, string(f.Code)) {
			e.findings[i].Severity = OK
			e.findings[i].Cause += " (listed in acknowledged_findings)"
		}
	}
}

var codePattern = regexp.MustCompile(`^[a-z_]+$`)

// orAcknowledge returns the end of a remedy: the command that adds a code to acknowledged_findings. It is empty if the code
// is there already.
func (e *evaluation) orAcknowledge(code problem.Code) string {
	codes := slices.Clone(e.clusterState.Config.AcknowledgedFindings)
	if slices.Contains(codes, string(code)) {
		return ""
	}
	// The operator pastes this command into a shell, so it must not contain arbitrary text from the DCS.
	codes = slices.DeleteFunc(codes, func(c string) bool { return !codePattern.MatchString(c) })
	return "; if this is intended, run `pgregent edit-config -s 'acknowledged_findings=[" +
		strings.Join(append(codes, string(code)), ",") + "]'`"
}
