package e2e

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/test/e2e/rig"
)

// TestRollback rolls the primary back to a disk snapshot: first under its running agent, where a standby must take over
// with every commit, then with all agents stopped, as docs/tasks/restore.md describes.
//
//make:ci
func TestRollback(t *testing.T) {
	const patience = 2 * time.Minute
	r := restorer{t: t}
	r.Cluster = rig.New(t, rig.Options{PG: "15", Nodes: 3, DCS: fastConfig + "\n    synchronous_mode: true"})
	r.StartAll()
	insert := func(n *rig.Node, what string) {
		r.sql(n, "INSERT INTO t SELECT '"+what+"', g FROM generate_series(1, 1000) g")
	}
	timeline := func(n *rig.Node) string {
		return r.sql(n, "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)")
	}

	primary := r.Leader()
	r.sql(primary, "CREATE TABLE t (what text, n int)")
	insert(primary, "a")
	snapshot := primary.Snapshot()
	rig.Eventually(t, patience, "there is a synchronous standby", func() bool {
		for _, n := range r.Others(primary) {
			if code, _ := n.Get("/synchronous"); code == 200 {
				return true
			}
		}
		return false
	})
	insert(primary, "b")
	snapshot.RollBackData()
	rig.Eventually(t, patience, "a standby takes over", func() bool {
		leader := r.Leader()
		return leader != nil && leader != primary
	})
	r.same("a b")

	primary = r.Leader()
	before := timeline(primary)
	snapshot = primary.Snapshot()
	insert(primary, "mistake")
	r.same("a b mistake")
	r.stopAll()
	snapshot.RollBackMachine()
	primary.Start()
	rig.Eventually(t, patience, "the rolled-back member runs read-only and reports why", func() bool {
		_, body := primary.Get("/patroni")
		own, _ := body["pgregent"].(map[string]any)
		return own["reason"] == string(policy.ReasonRolledBack) && body["state"] == "running" &&
			strings.Contains(problems(primary), "failover --candidate "+primary.Name)
	})
	require.False(t, primary.Primary())
	// A request overrides WAL positions only if the agent sees it at least 250 ms after the release; see
	// policy.requestOverrules. This agent first read the release when it started, possibly just now.
	rig.Sleep(t.Context(), time.Second)
	rig.Pgregent(t).Must(primary, "failover", "--candidate", primary.Name, "--force")
	rig.Eventually(t, patience, "it is the primary", primary.Primary)
	require.Greater(t, timeline(primary), before)
	for _, n := range r.Others(primary) {
		n.Start()
	}
	r.AwaitHealthy(patience)
	insert(primary, "c")
	r.same("a b c")
}
