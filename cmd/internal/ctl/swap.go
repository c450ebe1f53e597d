package ctl

import (
	"cmp"
	"context"
	"fmt"

	"github.com/pgregent/pgregent/internal/cluster"
)

// openStandbyCluster opens the standby cluster that file describes and checks that it can take over from this cluster.
func (s *session) openStandbyCluster(ctx context.Context, file string) (*session, error) {
	a := *s.app
	a.configPath, a.dcsURL = file, ""
	next, err := a.openSession(ctx, "")
	if err != nil {
		return nil, err
	}
	if why := next.whyCannotTakeOver(s.clusterState); why != "" {
		next.close()
		return nil, fmt.Errorf("%s cannot take over from %s: %s; nothing was changed", next.config.Scope, s.config.Scope, why)
	}
	return next, nil
}

// whyCannotTakeOver returns the reason why this cluster cannot take over from another right now, or "" if it can.
func (s *session) whyCannotTakeOver(from cluster.Cluster) string {
	leader, _ := s.clusterState.Member(s.clusterState.Leader.Name)
	switch {
	case !s.clusterState.Config.StandbyCluster:
		return "it is not a standby cluster"
	case s.clusterState.Initialize.SystemID != from.Initialize.SystemID:
		return fmt.Sprintf("its system identifier differs (%s, not %s)", s.clusterState.Initialize.SystemID,
			from.Initialize.SystemID)
	case leader.Role != cluster.RoleStandbyLeader || leader.State != cluster.StateRunning:
		return "it has no running standby leader"
	case !leader.Remote.UnreachableSince.IsZero():
		return "its standby leader cannot reach the remote cluster"
	}
	return ""
}

// swapClusterRoles exchanges the roles of this cluster and its standby cluster. No data is lost, because the standby
// cluster is promoted only after it has received all WAL.
func (s *session) swapClusterRoles(ctx context.Context, o actionOptions, file string, section map[string]any) error {
	next, err := s.openStandbyCluster(ctx, file)
	if err != nil {
		return err
	}
	defer next.close()
	if section["host"] == nil || section["port"] == nil {
		host, port, ok := next.clusterState.UpstreamHostPort()
		if !ok {
			return fmt.Errorf("the members of %s use different ports, but standby_cluster has only one; specify --host and --port",
				next.config.Scope)
		}
		section["host"], section["port"] = cmp.Or(section["host"], any(host)), cmp.Or(section["port"], any(port))
	}
	if err := s.changeClusterRole(ctx, o, section); err != nil {
		return err
	}
	o.force, o.skipTopology = true, true
	if err = next.readCluster(ctx); err == nil {
		err = next.changeClusterRole(ctx, o, nil)
	}
	if err != nil {
		return fmt.Errorf("%s was demoted, but the promotion of %s is not confirmed: %w\n"+
			"Check both with pgregent list. If neither accepts writes, run promote-cluster for exactly one of them",
			s.config.Scope, next.config.Scope, err)
	}
	return nil
}
