package settings

import (
	"maps"

	"github.com/pgregent/pgregent/internal/pg/archivefilter"
	"github.com/pgregent/pgregent/internal/pg/backrest"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
	"github.com/pgregent/pgregent/postgres/local/internal/timelines"
)

// ArchiveAccess describes how the server reads the WAL archive.
type ArchiveAccess struct {
	// RestoreCommand is the restore_command as the user wrote it, or "". A primary has the one that it would use as a standby.
	RestoreCommand string
	// Followed reports whether the archive determines the timeline, because the server has no leader to learn it from.
	Followed bool
}

// HidesHistoryFiles reports whether the archive has history files that the server cannot see.
func (a ArchiveAccess) HidesHistoryFiles() bool { return a.RestoreCommand != "" && !a.Followed }

// ArchiveAccess returns how the server reads the WAL archive according to the last Configure. It is safe for concurrent
// use.
func (m *Manager) ArchiveAccess() ArchiveAccess {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.archive
}

// installHistoryAndArchiveFilter writes the leader's history files, and routes restore_command and archive_command in f
// through archivefilter.Script. The script hides the archive's history files, so that a standby cannot follow a
// timeline that a server outside the cluster has archived.
func (m *Manager) installHistoryAndArchiveFilter(c *configureCall, f postgresqlConfInputs) error {
	effective := pgconf.ReadWithIncludes(m.dir.ResolveConfigPath(f.include))
	maps.Copy(effective, f.parameters)
	maps.Copy(effective, f.recovery)
	isReplica := c.role == postgres.RoleReplica
	if isReplica {
		if err := timelines.InstallLeaderHistory(m.dir, c.upstream.History, effective["archive_mode"] == "always"); err != nil {
			return err
		}
	} else {
		maps.Copy(effective, c.requestedRecovery)
	}
	pending, _, isBackup := datadir.ReadPendingRecovery(m.dir.Path)
	restoring := isBackup && !pending.Replica
	access := ArchiveAccess{
		RestoreCommand: archivefilter.UnwrapCommand(effective["restore_command"]),
		Followed:       restoring || c.settings.FollowArchive,
	}
	m.mu.Lock()
	m.archive = access
	m.mu.Unlock()
	if access.RestoreCommand == "" {
		return nil
	}
	if isReplica {
		command := access.RestoreCommand
		// A restored backup may be promoted where the archive seems to end. A standby cluster only waits there.
		if restoring && !c.settings.FollowArchive {
			command = backrest.StrictRestoreCommand(command)
		}
		f.recovery["restore_command"] = archivefilter.WrapRestoreCommand(command)
	}
	// Wrap archive_command only if it comes from the settings. A wrapped copy of a command from an included file would
	// override the operator's later edits of that file.
	if command := f.parameters["archive_command"]; command != "" {
		f.parameters["archive_command"] = archivefilter.WrapArchiveCommand(command)
	}
	return timelines.InstallFilterScript(m.dir, access.RestoreCommand, access.Followed)
}
