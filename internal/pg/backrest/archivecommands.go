package backrest

import (
	"regexp"
	"strings"
)

// ManagedScript is the name of the script through which a cluster with backups reaches its archive; see package pgbackrest.
const ManagedScript = "pgregent-pgbackrest.sh"

// IsRestoreCommand reports whether a restore_command calls pgBackRest, directly or through [ManagedScript]. Such a command exits
// with 1 for a missing file, and with a higher status after an error.
func IsRestoreCommand(command string) bool {
	return archiveGetPattern.MatchString(command) || strings.Contains(command, ManagedScript)
}

// asyncOptionsPattern matches the option for the asynchronous mode, and the one that pgBackRest refuses without it.
// The function push in filter.sh of package timelines has the same pattern.
var asyncOptionsPattern = regexp.MustCompile(` --(archive-async(=\w+)?|spool-path[= ]('[^']*'|"[^"]*"|[^ ;&|<>()"']+))`)

// SynchronousArchiveCommand returns an archive_command that archives the file that it is given, and no other. In its asynchronous
// mode, pgBackRest instead archives all files that are marked as ready, and fails for any other. Other programs are not affected.
// See test/upstream/pgbackrest-async-push-ignores-its-argument.sh.
func SynchronousArchiveCommand(command string) string {
	return "export PGBACKREST_ARCHIVE_ASYNC=n; " + asyncOptionsPattern.ReplaceAllString(command, "")
}
