package serverlog

import (
	"cmp"
	"regexp"
	"strings"
)

var (
	logPrefixPattern    = regexp.MustCompile(`^.*?\b(LOG|ERROR|FATAL|PANIC|CONTEXT|WARNING|DETAIL|HINT):\s+`)
	filePositionPattern = regexp.MustCompile(` (in|of configuration) file "[^"]*"( line \d+)?`)
)

// StripPositionsAndSecrets removes file positions and secrets from a message of the server.
func StripPositionsAndSecrets(line string) string {
	return redactSecrets(strings.TrimSpace(filePositionPattern.ReplaceAllString(strings.TrimPrefix(line, "postgres: "), "")))
}

// StartupError extracts the cause of a failed start from the server's output. If the last line only says that a file has
// errors, the details come from earlier lines.
func StartupError(stderr string) string {
	var last, before string
	for line := range strings.Lines(stderr) {
		level := ""
		if found := logPrefixPattern.FindStringSubmatch(line); found != nil {
			level = found[1]
		}
		text := StripPositionsAndSecrets(logPrefixPattern.ReplaceAllString(strings.TrimSpace(line), ""))
		switch {
		case text == "" || level == "HINT" || level == "DETAIL" || strings.HasPrefix(text, "starting PostgreSQL"),
			strings.HasPrefix(text, "listening on"),
			strings.HasPrefix(text, "could not open directory"),
			strings.HasPrefix(text, "database system is shut down"),
			strings.Contains(text, "record cannot match because"):
		case level == "CONTEXT":
			before = strings.TrimSpace(before + " (" + text + ")")
		case strings.Contains(text, "contains errors") || strings.HasPrefix(text, "could not load /") ||
			text == "could not load pg_hba.conf":
			last = cmp.Or(before, text)
		case level == "FATAL" || level == "PANIC" || level == "":
			last = text
		case before == "" || level == "ERROR":
			before = text
		}
	}
	return cmp.Or(last, before, "PostgreSQL exited without an error message")
}
