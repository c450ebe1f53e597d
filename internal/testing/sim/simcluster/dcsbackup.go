package simcluster

import (
	"slices"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/core/lease"
)

// backUpDCS takes a snapshot of the permanent keys.
func (w *World) backUpDCS() {
	w.dcsBackup = slices.DeleteFunc(append([]dcs.Item{}, w.store.items...), func(it dcs.Item) bool { return it.Session != "" })
}

// restoreDCS replaces all keys and expires all sessions. The keys get the versions that they had in the backup.
func (w *World) restoreDCS(backup []dcs.Item) {
	s := w.store
	before := s.items
	s.items = slices.Clone(backup)
	s.revision++
	clear(s.sessions)
	w.oracle.leaderKeyRemovedAt = w.now
	w.onStoreChanged(s, nil, before)
}

// restoreEmbeddedDCS follows the procedure for pgregent dcs restore. It turns off the machines that still run, restores the
// backup on the last leader, marks the lease record as the command does, and starts that member. The others are readmitted, and
// become voters when they are started.
func (w *World) restoreEmbeddedDCS() {
	last, err := w.parseLeaseRecord(w.store.item(lease.KeyLease).Value)
	abortUnlessValidUsage(w.store.isEmbedded && w.dcsBackup != nil)
	first := w.holderOf(last)
	if err != nil || first == nil {
		first = w.nodes[0]
	}
	machines := slices.DeleteFunc(slices.Clone(w.nodes), func(n *Node) bool { return !n.isVoter() && !n.etcd.isJoining })
	for _, n := range machines {
		n.Kill()
	}
	w.Run(w.opt.Net.LateBy) // No request to the previous DCS can reach the new one.

	for _, n := range machines {
		n.etcd = etcdMember{isJoining: n != first}
	}
	w.raft = raftModel{voters: []*Node{first}}
	items := slices.Clone(w.dcsBackup)
	for i, item := range items {
		if record, err := lease.ParseRecord(item.Value); item.Key == lease.KeyLease && err == nil {
			record.RestoredAt = record.Stamp()
			items[i].Value, items[i].Version = must(record.Encode()), w.store.revision+1
		}
	}
	w.restoreDCS(items)
	first.Start()
}
