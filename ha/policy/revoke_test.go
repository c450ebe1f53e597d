package policy

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/cluster"
)

func TestFailedDisconnectIsReported(t *testing.T) {
	v := View{
		Self:    Self{Name: "b"},
		Cluster: cluster.Cluster{Sync: cluster.Sync{Leader: "a", Standbys: []string{"b"}}},
		Lease:   Lease{Held: true, Holder: "a", HolderSilent: time.Second},
		Server:  Server{Answers: true, Role: RoleReplica},
		Last:    Outcome{Kind: TaskBar, Failed: "the replay is paused"},
	}
	d, ok := revoke(v, Config{Dynamic: cluster.Dynamic{SynchronousMode: "on", EarlyFailover: true}})
	require.True(t, ok)
	require.Empty(t, d.Actions)
	require.Contains(t, d.Detail, v.Last.Failed)
}
