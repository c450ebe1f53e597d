package agent

import (
	"maps"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/problem"
)

// trackHungRestore suspends restore_command after it has blocked a promotion for the whole promotion timeout, and
// restores it once the cluster has a primary.
//
// The promotion itself is not disturbed: it holds the configuration lock, so the change takes effect only after the
// policy has aborted it. A slow command therefore keeps all of its time, and a member whose archive works gets its turn.
//
// Safety: elections compare only the WAL that members have in pg_wal, so no guarantee depends on the archive.
func (n *Node) trackHungRestore() {
	s, t := &n.server, n.tasks.Current
	promoting := t != nil && t.kind == policy.TaskPromote
	timeout := policy.PromotionTimeout(policy.Config{Dynamic: n.config.Dynamic})
	hung := promoting && s.RestoreCommand && s.RecoveryCommandIdle && t.stalledFor(n.host.Now()) >= timeout
	leader, _ := n.store.Member(n.store.Leader.Name)
	otherIsPrimary := leader.Name != n.cfg.Name && leader.Role == cluster.RolePrimary
	isPrimary := s.Responding && s.Role == postgres.RolePrimary

	n.postgres.updateRestoreSuspension(hung, isPrimary || otherIsPrimary || n.config.StandbyCluster)
}

// updateRestoreSuspension suspends restore_command from when hung is true until over is true.
func (p *controller) updateRestoreSuspension(hung, over bool) {
	suspend := (p.restoreSuspended || hung) && !over
	if suspend == p.restoreSuspended {
		return
	}
	p.restoreSuspended = suspend
	p.settingsDue()
	cause := ""
	if suspend {
		cause = "restore_command hung during a promotion, so PostgreSQL runs without it until the cluster has " +
			"a primary, and WAL that exists only in the archive is not replayed"
	}
	p.problems.set(problem.RestoreCommandHung, cause, "check the archive, and give restore_command a timeout")
}

// withoutRestoreCommand returns a copy of the settings with no restore_command.
func withoutRestoreCommand(s postgres.Settings) postgres.Settings {
	s.Parameters = maps.Clone(s.Parameters)
	s.RecoveryConf = maps.Clone(s.RecoveryConf)
	delete(s.Parameters, "restore_command")
	delete(s.RecoveryConf, "restore_command")
	return s
}
