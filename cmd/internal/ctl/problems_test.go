package ctl

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/problem"
)

// During a cutover, replicas are not expected to stream. Their other problems are still printed.
func TestProblemsDuringCutover(t *testing.T) {
	printed := func(leader string) string {
		var out bytes.Buffer
		s := &session{app: &app{Env: Env{Out: &out}}}
		s.clusterState.Leader.Name = leader
		s.clusterState.Upgrade = cluster.Upgrade{Operation: cluster.Operation{State: cluster.UpgradeCutover}, Leader: "pg1"}
		s.printProblems("pg3", []problem.Problem{{Code: problem.NotStreaming}, {Code: problem.DiskFull}})
		return out.String()
	}
	require.NotContains(t, printed("pg1"), "not_streaming")
	require.Contains(t, printed("pg1"), "disk_full")
	require.Contains(t, printed("pg2"), "not_streaming", "a failover has ended the cutover")
}
