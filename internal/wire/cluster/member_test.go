package cluster

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestUpstreamBreaksCycle(t *testing.T) {
	var c Cluster
	for name, from := range map[string]string{"a": "b", "b": "c", "c": "a", "outside": "a"} {
		c.Members = append(c.Members, Member{Name: name, State: StateRunning, Role: RoleReplica, Tags: Tags{"replicatefrom": from}})
	}
	got := map[string]string{}
	for _, m := range c.Members {
		got[m.Name] = c.CascadingUpstream(m.Name, m.Tags)
	}
	require.Equal(t, map[string]string{"a": "", "b": "", "c": "", "outside": "a"}, got)
}
