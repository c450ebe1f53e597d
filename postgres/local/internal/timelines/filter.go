// Package timelines keeps a server on the timelines of its own cluster, whatever the WAL archive holds.
//
// A standby needs recovery_target_timeline = latest to follow a failover without a restart. PostgreSQL then follows the
// newest history file that it finds, and prefers the archive to pg_wal. Any server that writes to the archive, such as a
// test restore, could therefore lead the members away from commits that they have acknowledged.
//
// So pg_wal is made the only source of history files. restore_command runs through a script that hides those in the archive
// ([InstallFilterScript]), and the leader's are written to pg_wal after the WAL has been compared
// ([InstallLeaderHistory]). PostgreSQL then no longer sees which numbers the archive has, so a promotion reserves them
// first ([SkipTimelineNumber]). If the archive is unreachable, it can still use a foreign number. The script then neither
// restores nor replaces the other server's files.
package timelines

import (
	_ "embed" // for filterTemplate
	"strconv"
	"strings"

	"github.com/pgregent/pgregent/internal/pg/archivefilter"
	"github.com/pgregent/pgregent/internal/pg/backrest"
	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
)

// These names and values are shared with filter.sh.
const (
	// CollisionStatus is the exit status of the script's verify command for a timeline number that is used twice.
	CollisionStatus = 3
	// InterruptSignal makes the script report a missing file as soon as the command has exited, whatever its status.
	InterruptSignal = osproc.SIGUSR1
	// BypassSignal is like InterruptSignal, but also keeps a standby from asking the archive for the next 10 seconds.
	BypassSignal = osproc.SIGUSR2
	// BypassMarker is the file in pg_wal that holds the Unix time at which those seconds began. Another number of
	// seconds may follow it.
	BypassMarker = "pgregent.archive-bypassed"
	// ClosedMarker is a copy of postmaster.pid in pg_wal. The script restores no WAL for that postmaster.
	ClosedMarker = "pgregent.archive-closed"
	// ArchivedCopyFormat is the name in pg_wal of the script's copy of an archived history file, given the timeline.
	ArchivedCopyFormat = "pgregent.%08X.archived"
)

//go:embed filter.sh
var filterTemplate string

// InstallFilterScript writes archivefilter.Script for a restore_command. followArchive lets the archive supply the history
// files that pg_wal lacks. A running server needs no reload.
func InstallFilterScript(dir *datadir.Dir, restoreCommand string, followArchive bool) error {
	fetch := strings.NewReplacer("%%", "%", "%f", `'"$1"'`, "%p", `'"$2"'`, "%r", ZeroRestartPointSegment).Replace(osproc.ShellQuote(restoreCommand))
	script := strings.NewReplacer("@FOLLOW@", strconv.FormatBool(followArchive), "@RESTORE@", fetch,
		"@BACKREST@", strconv.FormatBool(backrest.IsRestoreCommand(restoreCommand))).Replace(filterTemplate)
	_, err := atomicfile.WriteIfChanged(dir.Join(archivefilter.Script), []byte(script), dir.FileMode())
	return err
}

// ZeroRestartPointSegment is what PostgreSQL substitutes for %r when it restores a history file. It allows no cleanup.
const ZeroRestartPointSegment = "000000000000000000000000"
