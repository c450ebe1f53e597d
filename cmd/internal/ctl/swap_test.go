package ctl

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/cluster"
)

// TestWhyCannotTakeOver checks that a standby cluster that is not ready is rejected before the primary cluster stops
// accepting writes.
func TestWhyCannotTakeOver(t *testing.T) {
	from := cluster.Cluster{Initialize: cluster.Initialize{SystemID: "7"}}
	for name, c := range map[string]struct {
		change func(*cluster.Cluster)
		why    string
	}{
		"ready":           {func(*cluster.Cluster) {}, ""},
		"follows nobody":  {func(c *cluster.Cluster) { c.Config.StandbyCluster = false }, "no standby_cluster"},
		"another origin":  {func(c *cluster.Cluster) { c.Initialize.SystemID = "8" }, "another origin"},
		"no leader":       {func(c *cluster.Cluster) { c.Leader.Name = "" }, "no standby leader"},
		"leader is down":  {func(c *cluster.Cluster) { c.Members[0].State = cluster.StateStopped }, "no standby leader"},
		"cut off":         {func(c *cluster.Cluster) { c.Members[0].Outside.UnreachableSince = time.Now() }, "gets no answer"},
		"led as a normal": {func(c *cluster.Cluster) { c.Members[0].Role = cluster.RolePrimary }, "no standby leader"},
	} {
		next := session{state: cluster.Cluster{Initialize: from.Initialize, Leader: cluster.Leader{Name: "a"},
			Members: []cluster.Member{{Name: "a", Role: cluster.RoleStandbyLeader, State: cluster.StateRunning}},
			Config:  cluster.Config{Dynamic: cluster.Dynamic{StandbyCluster: true}}}}
		c.change(&next.state)
		if why := next.whyCannotTakeOver(from); c.why == "" {
			require.Empty(t, why, name)
		} else {
			require.Contains(t, why, c.why, name)
		}
	}
}
