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

// diskSnapshot is an atomic copy of a node's disk.
type diskSnapshot struct {
	disk  disk
	files map[string][]byte
}

// takeSnapshot copies the data directory and the agent's state directory. It replaces the previous snapshot.
func (n *Node) takeSnapshot() {
	n.diskSnapshot = &diskSnapshot{disk: n.disk, files: maps.Clone(n.stateFiles)}
}

// rollBackCommand implements the roll-back command.
func rollBackCommand(a *arguments) {
	n := a.nextNode()
	if n.diskSnapshot == nil {
		panic(commandError{fmt.Errorf("%s has no snapshot", n.host)})
	}
	n.rolledBackAt = n.w.now
	n.syncNamesBeforeRollback = new(n.disk.syncNames)
	switch how := a.nextOrEmpty(); how {
	case "":
		n.pgKill("crashed: the data directory was rolled back")
		n.disk = n.diskSnapshot.disk
	case "state":
		n.Kill()
		n.disk = n.diskSnapshot.disk
		n.stateFiles = maps.Clone(n.diskSnapshot.files)
	case "running":
		n.disk.walTip = n.diskSnapshot.disk.walTip
		n.pg.waitingCommits = nil
		n.rolledBackGeneration = n.pg.generation
		n.w.closeStreamsFrom(n)
		// The timeline now exists in two versions, and the next primary may continue either.
		n.w.oracle.lineageTip = nil
		n.w.oracle.lineageNode = nil
	default:
		requireUsage(false)
	}
}

// CanRollBack reports whether the node has a snapshot with data, and another node has every acknowledged commit.
func (n *Node) CanRollBack() bool {
	if n.diskSnapshot == nil || n.diskSnapshot.disk.dataState != postgres.DataReady {
		return false
	}
	for _, other := range n.w.nodes {
		durable := n.w.oracle.lastDurableCommit
		if other != n && other.disk.dataState == postgres.DataReady &&
			(durable == nil || other.disk.walTip.contains(durable)) {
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
	flushed, end := metadata.Flushed.Members[n.name], n.diskSnapshot.disk.walTip.position()
	return end.Timeline <= flushed.Timeline && end.LSN < flushed.LSN
}

// NeedsForcedFailover returns the node that an operator has to promote after a rollback, or nil if the cluster must
// recover by itself. The cases are among the known limitations in docs/safety.md:
//   - The last primary has lost WAL, and the other nodes that have data have all diverged from it. It is promoted.
//   - The rolled-back node was the last leader, and the other members of the key sync are too few for an election:
//     standbys are being added to the key, it is still that of the previous leader, or they do not know the origin of
//     their timeline. The most advanced node is promoted.
func (w *World) NeedsForcedFailover(rolledBack *Node) *Node {
	// The leader key is no evidence: it remains until its session expires, which can be long after the lease has ended.
	if slices.ContainsFunc(w.nodes, func(n *Node) bool { return n.guard != nil && !n.guard.dead && n.guard.hasOpenEpoch() }) {
		return nil
	}
	others := slices.DeleteFunc(slices.Clone(w.nodes), func(n *Node) bool {
		return n == rolledBack || n.disk.dataState != postgres.DataReady || w.hasDiverged(n)
	})
	lostOwnWAL := w.oracle.lineageNode == rolledBack && !rolledBack.disk.walTip.contains(w.oracle.lineageTip)
	if len(others) == 0 && lostOwnWAL && slices.ContainsFunc(w.nodes, func(n *Node) bool { return n != rolledBack && w.hasDiverged(n) }) {
		return rolledBack
	}
	c := dcsstate.Decode(dcs.Snapshot{Items: []dcs.Item{w.store.item(cluster.KeySync)}})
	others = slices.DeleteFunc(others, (*Node).stoppedOnUnknownTimeline)
	record, _ := lease.ParseRecord(w.store.item(lease.KeyLease).Value)
	wasLeader := c.Sync.Leader == rolledBack.name || record.Holder == rolledBack.name && c.Sync.IsVoter(rolledBack.name)
	inSync := slices.DeleteFunc(slices.Clone(others), func(n *Node) bool { return n.name != c.Sync.Leader && !c.Sync.IsVoter(n.name) })
	if !wasLeader || len(inSync) > c.Sync.Quorum || len(others) == 0 {
		return nil
	}
	return slices.MaxFunc(others, func(a, b *Node) int { return a.disk.walTip.position().Compare(b.disk.walTip.position()) })
}

// continuesErasedPromotion reports whether a rollback has erased the only copy of the last primary's timeline, and the
// node has the WAL from which that timeline began. The promotion then counts as one that never happened.
func (w *World) continuesErasedPromotion(n *Node) bool {
	t := &w.oracle
	if t.lineageNode == nil || t.lineageNode.rolledBackAt == 0 {
		return false
	}
	first := t.lineageTip
	for first.parent != nil && first.parent.branch == first.branch {
		first = first.parent
	}
	survives := slices.ContainsFunc(w.nodes, func(o *Node) bool { return o.disk.walTip.contains(first) })
	return !survives && first.parent != nil && n.disk.walTip.contains(first.parent)
}

// stoppedOnUnknownTimeline reports whether the node's server is stopped on a timeline whose promotion its agent has not
// recorded. Such a node is not promoted, even by a forced failover.
func (n *Node) stoppedOnUnknownTimeline() bool {
	tip := n.disk.walTip
	if n.pg.state == pgRunning || tip == nil || tip.branch.parent == nil || n.agent == nil || n.agent.node == nil {
		return false
	}
	return !slices.ContainsFunc(n.agent.node.Report().Promotions, func(p cluster.Promotion) bool {
		return p.Timeline == tip.branch.tli
	})
}

// IsFaultFree reports whether every node runs and no network fault is in effect.
func (w *World) IsFaultFree() bool {
	for _, n := range w.nodes {
		if !n.AgentRunning() || n.agent.stopRequested || n.isolated || n.cutFromDCS || n.cutPeersMask != 0 {
			return false
		}
	}
	return true
}

// checkTimelineContinuation checks I22: a primary does not continue a timeline on which another node has more WAL.
func (w *World) checkTimelineContinuation(n *Node) {
	for _, other := range w.nodes {
		if tip := other.disk.walTip; tip != nil && tip.branch == n.disk.walTip.branch && tip.lsn > n.disk.walTip.lsn {
			w.reportViolation("I22", "%s starts as primary at %s, although %s has WAL up to %s", n.host,
				formatPosition(n.disk.walTip),
				other.host, formatPosition(tip))
		}
	}
}
