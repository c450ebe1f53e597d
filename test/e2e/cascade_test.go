package e2e

import (
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestPrivilegedCascade checks that a delayed cascading replica in the second site keeps its data while the sites swap
// roles twice, and when its upstream then fails.
func TestPrivilegedCascade(t *testing.T) {
	east, west := twoSites(t, postgrestest.NewestVersion())
	upstream := west.OtherNodes(west.standbyLeader())[0]
	last := west.NewNode("pg3")
	last.ReplaceInConfig("bootstrap:\n", "tags: {replicatefrom: "+upstream.Name+", nofailover: true}\nbootstrap:\n")
	last.ReplaceInConfig("    shared_buffers: 16MB", "    shared_buffers: 16MB\n    recovery_min_apply_delay: 3s")
	last.Start()
	west.Nodes = append(west.Nodes, last)
	west.awaitStandby(60 * time.Second)
	data := west.versions()
	all := clients{east.StartWriterOn(append(append([]*rig.Node{}, east.Nodes...), west.Nodes...))}
	for _, sites := range [][2]site{{east, west}, {west, east}} {
		swap(t, all, sites[0], sites[1], func() {
			operator(t, "demote-cluster", "-c", sites[0].file(), "--promote", sites[1].file(), "--force")
		})
	}
	upstream.KillMachine()
	rig.Eventually(t, 60*time.Second, "the last replica in the cascade streams from the leader", func() bool {
		leader := west.OtherNodes(upstream)[0]
		_, body := leader.Get("/patroni")
		return len(streams(body, last.Name)) == 1
	})
	west.notCopied(data)
	log, err := os.ReadFile(last.LogPath())
	require.NoError(t, err)
	require.NotContains(t, string(log), "promoted independently")
}

// streams returns the entries of a node's "replication" list with the given application_name.
func streams(body map[string]any, name string) (found []any) {
	rows, _ := body["replication"].([]any)
	for _, r := range rows {
		if row, ok := r.(map[string]any); ok && row["application_name"] == name {
			found = append(found, row)
		}
	}
	return found
}
