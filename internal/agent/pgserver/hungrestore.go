package pgserver

import (
	"maps"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/problem"
)

// UpdateRestoreSuspension suspends restore_command from when hung is true until finished is true.
func (p *Controller) UpdateRestoreSuspension(hung, finished bool) {
	suspend := (p.restoreSuspended || hung) && !finished
	if suspend == p.restoreSuspended {
		return
	}
	p.restoreSuspended = suspend
	p.MarkSettingsDue()
	cause := ""
	if suspend {
		cause = "restore_command hung during a promotion, so PostgreSQL runs without it until the cluster has " +
			"a primary, and WAL that exists only in the archive is not replayed"
	}
	p.problems.Set(problem.RestoreCommandHung, cause, "check the archive, and give restore_command a timeout")
}

// withoutRestoreCommand returns a copy of the settings with no restore_command.
func withoutRestoreCommand(s postgres.Settings) postgres.Settings {
	s.Parameters = maps.Clone(s.Parameters)
	s.RecoveryConf = maps.Clone(s.RecoveryConf)
	delete(s.Parameters, "restore_command")
	delete(s.RecoveryConf, "restore_command")
	return s
}
