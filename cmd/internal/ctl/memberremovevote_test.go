package ctl

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/cluster"
)

func TestNextLeaderKeepsItsVote(t *testing.T) {
	var s session
	s.clusterState.Members = []cluster.Member{{Name: "a"}, {Name: "b"}}
	s.clusterState.Leader.Name = "a"
	require.Error(t, s.checkNotNeeded("a"))
	require.NoError(t, s.checkNotNeeded("b"))

	s.clusterState.Failover = cluster.Failover{Leader: "a"}
	require.Error(t, s.checkNotNeeded("b"), "the leader may choose b")
	require.NoError(t, s.checkNotNeeded("witness"))

	s.clusterState.Failover.ScheduledAt = time.Now().Add(time.Hour)
	require.NoError(t, s.checkNotNeeded("b"))
}
