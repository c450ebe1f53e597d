package e2e

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/memory"
	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestReplicaWithoutItsWAL checks that a replica is reinitialized when the leader has removed WAL that it still needs.
func TestReplicaWithoutItsWAL(t *testing.T) {
	bin := postgrestest.BinDir(t, "15")
	root := t.TempDir()
	srv := memory.NewServer(dcs.Boottime())
	slotless := map[string]any{"synchronous_mode": false, "postgresql": map[string]any{"use_slots": false,
		"parameters": map[string]any{"min_wal_size": "32MB", "max_wal_size": "32MB", "wal_keep_size": "16MB"}}}
	start := func(name string) *libNode {
		return startLibWith(t, srv.Open("/service/demo"), name, root, bin, slotless)
	}
	nodes := []*libNode{start("pg1"), start("pg2")}
	rig.Eventually(t, 30*time.Second, "the new cluster is healthy", func() bool { return healthy(nodes) })
	leader, away := nodes[0], nodes[1]
	if away == leaderOf(nodes) {
		leader, away = away, leader
	}
	away.stop(t)
	leader.exec(t, "create table t as select 1 as n")
	for range 8 {
		leader.exec(t, "select pg_switch_wal()")
		leader.exec(t, "insert into t values (2)")
		leader.exec(t, "checkpoint")
	}
	back := start(away.name)
	rig.Eventually(t, 60*time.Second, "the replica is reinitialized", func() bool {
		return back.agent.Report().Counters["task_clone_total"] == 1
	})
	rig.Eventually(t, 30*time.Second, "the replica streams", func() bool { return back.agent.Report().Server.Streaming })
	require.EqualValues(t, 1, back.agent.Report().Counters["task_clone_total"])
	require.Empty(t, back.agent.Report().Problems)
	require.DirExists(t, root+"/"+away.name+".old", "the old data must be preserved")
}
