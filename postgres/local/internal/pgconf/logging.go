package pgconf

import (
	"fmt"
	"slices"
	"strings"
)

// WhyWarningsAreNotLogged returns why a backend with these values of log_min_messages and log_destination would not write a warning
// to its standard error, or "".
func WhyWarningsAreNotLogged(minMessages, destination string) string {
	for _, entry := range listEntries(minMessages) { // From PostgreSQL 19, an entry can apply to one type of process.
		process, level, hasProcess := strings.Cut(entry, ":")
		if !hasProcess {
			process, level = "backend", entry
		}
		commits := process == "backend" || process == "bgworker"
		if commits && slices.Contains([]string{"error", "log", "fatal", "panic"}, level) {
			return fmt.Sprintf("log_min_messages is %q, but commit_hold needs warning or a lower level", minMessages)
		}
	}
	// The logging collector receives the other two formats through standard error.
	usesStderr := func(d string) bool { return d == "stderr" || d == "csvlog" || d == "jsonlog" }
	if !slices.ContainsFunc(listEntries(destination), usesStderr) {
		return fmt.Sprintf("log_destination is %q, but commit_hold needs stderr, csvlog or jsonlog among the destinations", destination)
	}
	return ""
}

func listEntries(value string) []string {
	return strings.FieldsFunc(strings.ToLower(value), func(r rune) bool { return r == ',' || r == ' ' || r == '"' })
}
