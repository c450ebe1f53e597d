package backrest

import (
	"regexp"
	"strings"
)

var archiveGetPattern = regexp.MustCompile(`pgbackrest\b.*\barchive-get\b`)

// archiveErrorPrefix begins the line in which a strict restore_command reports why it has failed.
const archiveErrorPrefix = "pgregent: archive-get failed: "

// The shell commands around the original in a strict restore_command.
const (
	strictPrefix = `export PGBACKREST_LOG_LEVEL_STDERR=warn PGBACKREST_ARCHIVE_ASYNC=n; ` +
		`for delay in 0 1 2 4 8 15; do sleep $delay; output=$(exec 2>&1; `
	strictSuffix = `); case $?:$output in 0:*) exit 0 ;; 1:*"WARN: repo"[0-9]*) ;; 1:*) exit 1 ;; esac; done; ` +
		`set -f; echo "` + archiveErrorPrefix + `"$output >&2; exit 255`
)

// StrictRestoreCommand returns a restore_command for a recovery that ends where the archive does. It returns a command that does
// not call pgBackRest unchanged, because the exit statuses of other programs are unknown.
//
// PostgreSQL takes any status up to 125 for the end of the archive. pgBackRest exits with 1 for a missing file, and with a
// higher status after an error. If only some of several repositories fail, it exits with 1 and merely warns of them. The result
// therefore repeats the request for half a minute after either kind of error, and then makes the recovery fail. It turns off the
// asynchronous mode, in which another process gets the warnings. A replica must not use it, because that can stream instead.
func StrictRestoreCommand(command string) string {
	if !archiveGetPattern.MatchString(command) {
		return command
	}
	return strictPrefix + command + strictSuffix
}

// UnwrapRestoreCommand reverses [StrictRestoreCommand]. It returns any other command unchanged.
func UnwrapRestoreCommand(command string) string {
	return strings.TrimSuffix(strings.TrimPrefix(command, strictPrefix), strictSuffix)
}

// FindArchiveError returns the error with which a [StrictRestoreCommand] has ended a recovery, given the server's log, or "".
func FindArchiveError(log string) string {
	_, rest, _ := strings.Cut(log, archiveErrorPrefix)
	line, _, _ := strings.Cut(rest, "\n")
	return Summarize(line, nil)
}
