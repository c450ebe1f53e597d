// Package archivefilter wraps archive_command and restore_command in the script that keeps a server on the timelines of its
// own cluster, and recovers the user's command from the value that the server shows.
package archivefilter

import (
	"strings"

	"github.com/pgregent/pgregent/internal/pg/backrest"
	"github.com/pgregent/pgregent/internal/sys/osproc"
)

// Script is the name of the script in the data directory. Package timelines of postgres/local installs it.
const Script = "pgregent_archive.sh"

const (
	restorePrefix = "exec /bin/sh " + Script + " restore %f "
	archivePrefix = "exec /bin/sh " + Script + " archive %f "
)

// WrapRestoreCommand returns a restore_command that runs command through Script.
func WrapRestoreCommand(command string) string {
	return restorePrefix + osproc.ShellQuote(UnwrapCommand(command))
}

// WrapArchiveCommand returns an archive_command that runs command through Script.
func WrapArchiveCommand(command string) string {
	return archivePrefix + osproc.ShellQuote(UnwrapCommand(command))
}

// UnwrapCommand reverses WrapRestoreCommand and WrapArchiveCommand, and a backrest.StrictRestoreCommand inside the former.
// It returns any other value unchanged.
func UnwrapCommand(value string) string {
	for _, prefix := range []string{restorePrefix, archivePrefix} {
		if quoted, ok := strings.CutPrefix(value, prefix+"'"); ok {
			return backrest.UnwrapRestoreCommand(strings.ReplaceAll(strings.TrimSuffix(quoted, "'"), `'\''`, "'"))
		}
	}
	return value
}
