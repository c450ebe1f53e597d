package simcluster

import (
	"fmt"
	"maps"
	"slices"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/agent/dcsstate"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/postgres"
)

// snapshot is an atomic copy of a node's disk.
type snapshot struct {
	disk  disk
	files map[string][]byte
}

// takeSnapshot copies the data directory and the agent's state directory. It replaces the previous snapshot.
func (n *Node) takeSnapshot() {
	n.snapshot = &snapshot{disk: n.disk, files: maps.Clone(n.files)}
}

// rollBack implements the roll-back command.
func rollBack(a *arguments) {
	n := a.node()
	if n.snapshot == nil {
		panic(commandError{fmt.Errorf("%s has no snapshot", n.host)})
	}
	n.rolledBackAt = n.w.now
	n.namesBeforeRollback = new(n.disk.syncNames)
	switch how := a.last(); how {
	case "":
		n.pgKill("crashed: the data directory was rolled back")
		n.disk = n.snapshot.disk
	case "state":
		n.Kill()
		n.disk = n.snapshot.disk
		n.files = maps.Clone(n.snapshot.files)
	case "running":
		n.disk.tip = n.snapshot.disk.tip
		n.pg.waiting = nil
		n.runsRolledBack = n.pg.generation
		n.w.serverDown(n)
		// The timeline now exists in two versions, and the next primary may continue either.
		n.w.oracle.lineage = nil
		n.w.oracle.lineageNode = nil
	default:
		want(false)
	}
}

// CanRollBack reports whether the node has a snapshot with data, and another node has every acknowledged commit.
func (n *Node) CanRollBack() bool {
	if n.snapshot == nil || n.snapshot.disk.data != postgres.DataReady {
		return false
	}
	for _, other := range n.w.nodes {
		durable := n.w.oracle.durable
		if other != n && other.disk.data == postgres.DataReady && (durable == nil || other.disk.tip.contains(durable)) {
			return true
		}
	}
	return false
}

// RollbackIsRecorded reports whether the node's snapshot is older than its position in the lease metadata, so that a
// rollback can be detected without asking another member.
func (n *Node) RollbackIsRecorded() bool {
	record, err := lease.ParseRecord(n.w.store.item(lease.KeyLease).Value)
	if err != nil {
		return false
	}
	metadata, _ := cluster.ParseLeaseMetadata(record.Metadata)
	flushed, end := metadata.Flushed.Members[n.name], n.snapshot.disk.tip.position()
	return end.Timeline <= flushed.Timeline && end.LSN < flushed.LSN
}

// NeedsForcedFailover returns the most advanced node if the cluster has no leader and the key sync allows no election
// without its rolled-back leader, as while standbys are being added to it. Otherwise it returns nil.
func (w *World) NeedsForcedFailover(rolledBack *Node) *Node {
	c := dcsstate.Decode(dcs.Snapshot{Items: []dcs.Item{w.store.item(cluster.KeySync)}})
	// The leader key is no evidence: it remains until its session expires, which can be long after the lease has ended.
	leaderless := !slices.ContainsFunc(w.nodes, func(n *Node) bool {
		return n.guard != nil && !n.guard.dead && n.guard.open()
	})
	if !leaderless || c.Sync.Leader != rolledBack.name || c.Sync.Quorum < len(c.Sync.Standbys) {
		return nil
	}
	var best *Node
	for _, n := range w.nodes {
		if n == rolledBack || n.disk.data != postgres.DataReady {
			continue
		}
		if best == nil || n.disk.tip.position().Compare(best.disk.tip.position()) > 0 {
			best = n
		}
	}
	return best
}

// Undisturbed reports whether every node runs and no network fault is in effect.
func (w *World) Undisturbed() bool {
	for _, n := range w.nodes {
		if !n.Up() || n.agent.stop || n.isolated || n.cutStore || n.cut != 0 {
			return false
		}
	}
	return true
}

// checkContinues checks I22: a primary does not continue a timeline on which another node has more WAL.
func (w *World) checkContinues(n *Node) {
	for _, other := range w.nodes {
		if tip := other.disk.tip; tip != nil && tip.branch == n.disk.tip.branch && tip.lsn > n.disk.tip.lsn {
			w.violate("I22", "%s starts as primary at %s, although %s has WAL up to %s", n.host, position(n.disk.tip),
				other.host, position(tip))
		}
	}
}
