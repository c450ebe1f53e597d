package onewriter

import (
	"context"
	"slices"
	"testing"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestPrivilegedEmbedded repeats the test on the embedded DCS, with strict quorum commit and with asynchronous
// replication, where only fencing stops a partitioned primary. Each member has its own network namespace, and the writers
// reach every member during a partition. The short form runs only the scenarios that are specific to this DCS.
func TestPrivilegedEmbedded(t *testing.T) {
	all := []scenario{
		{name: "E1-partitioned", inject: partitioned},
		{name: "E2-partitioned-as-raft-leader", inject: partitionedAsRaftLeader},
		{name: "E3-revoked-and-partitioned", inject: revokedAndPartitioned},
		{name: "E4-wiped-and-partitioned", inject: wipedAndPartitioned},
		{name: "E5-standby-wiped", inject: standbyWiped},
		{name: "E6-etcd-disk-full", inject: etcdDiskFull},
		{name: "E7-power-lost", inject: powerLost},
	}
	if full() {
		// The others need a proxy, a spare machine, or the loopback address.
		portable := []string{"A1-agent-killed", "A1-guard-killed", "A1-both-killed", "A2-agent-frozen", "A2-guard-frozen",
			"A2-both-frozen", "A4-postmaster-killed", "A7a-leader-key-deleted", "A7b-lease-key-deleted"}
		all = append(all, slices.DeleteFunc(scenarios(), func(s scenario) bool { return !slices.Contains(portable, s.name) })...)
	}
	for _, f := range []variant{{name: "strict", strict: true}, {name: "async"}} {
		f.store = rig.EmbeddedStore
		t.Run(f.name, func(t *testing.T) { prove(t, f, 1, selectedScenarios(t, all), requiredRuns(t, 13, 1)) })
	}
}

// TestPrivilegedDefaultCluster repeats the test on the cluster that pgregent init creates: the embedded DCS with quorum
// commit, early failover and failsafe mode. No acknowledged write may be lost.
//
//make:ci
func TestPrivilegedDefaultCluster(t *testing.T) {
	all := []scenario{
		{name: "A1-agent-killed", inject: agentKilled},
		{name: "A4-postmaster-killed", inject: postmasterKilled},
		{name: "A4-orphans-of-frozen-guard", inject: orphansOfFrozenGuard},
		{name: "E1-partitioned", inject: partitioned},
		{name: "E2-partitioned-as-raft-leader", inject: partitionedAsRaftLeader},
		{name: "E3-revoked-and-partitioned", inject: revokedAndPartitioned},
	}
	f := variant{name: "init", store: rig.EmbeddedStore, defaults: true}
	prove(t, f, 1, selectedScenarios(t, all), requiredRuns(t, 5, 1))
}

// orphansOfFrozenGuard kills the postmaster while the agent and the guard are frozen. In a synchronous mode, the sessions
// do not notice that, and keep committing.
func orphansOfFrozenGuard(r *run) error {
	guards, err := r.guards()
	if err != nil {
		return err
	}
	postmaster, err := r.postmaster()
	if err != nil {
		return err
	}
	r.markFault()
	r.freeze(append(guards, r.agent())...)
	r.kill(postmaster)
	return nil
}

func partitioned(r *run) error {
	r.markFault()
	r.old.Isolate()
	return nil
}

// partitionedAsRaftLeader leaves the primary with a local etcd that believes that it is the raft leader.
func partitionedAsRaftLeader(r *run) error {
	rig.Eventually(r.c.T, failoverTimeout, "the primary's machine has the raft leader", func() bool {
		return r.c.Embedded().MoveLeader(r.old)
	})
	return partitioned(r)
}

func revokedAndPartitioned(r *run) error {
	key, err := r.c.Store.Get("leader")
	if err != nil {
		return err
	}
	r.markFault()
	if err := r.c.Store.EndSession(key); err != nil {
		return err
	}
	r.old.Isolate()
	return nil
}

// wipedAndPartitioned would give the primary a DCS of its own if an empty directory created a cluster.
func wipedAndPartitioned(r *run) error {
	r.markFault()
	r.old.Isolate()
	r.c.Embedded().Wipe(r.old)
	return nil
}

// standbyWiped makes a failover coincide with the replacement of a voter.
func standbyWiped(r *run) error {
	r.markFault()
	r.c.Embedded().Wipe(r.c.OtherNodes(r.old)[r.rng.IntN(2)])
	r.forceFailover()
	return nil
}

func etcdDiskFull(r *run) error {
	r.markFault()
	r.onHeal(r.c.Embedded().FreeDisks)
	r.c.Embedded().FillDisk(r.old)
	r.forceFailover()
	return nil
}

// powerLost kills all machines. The old primary's returns partitioned, so that another member must take over.
func powerLost(r *run) error {
	r.markFault()
	for _, n := range r.c.Nodes {
		n.KillMachine()
	}
	r.old.Isolate()
	rig.Sleep(context.Background(), rig.RandomDuration(r.rng, 0, ttl)) // the duration of the fault
	for _, n := range r.c.Nodes {
		n.Start()
	}
	return nil
}
