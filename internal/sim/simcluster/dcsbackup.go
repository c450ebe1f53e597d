package simcluster

import (
	"slices"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/lease"
)

// backUpDCS takes a snapshot of the permanent keys.
func (w *World) backUpDCS() {
	w.dcsBackup = slices.DeleteFunc(slices.Clone(w.store.items), func(it dcs.Item) bool { return it.Session != "" })
}

// RestoreIsUndetectable reports whether restoring the snapshot would erase writes of the lease record before some agent
// has read any of them. That agent could not tell that the record has changed since it began to wait.
func (w *World) RestoreIsUndetectable() bool {
	restored, _ := dcs.Snapshot{Items: w.dcsBackup}.Item(lease.KeyLease)
	return restored.Version != w.store.item(lease.KeyLease).Version && slices.ContainsFunc(w.nodes, func(n *Node) bool {
		return n.agent != nil && n.agent.store.leaseObservation.wasObserved &&
			n.agent.store.leaseObservation.version == restored.Version
	})
}

// restoreDCS replaces all keys and expires all sessions. The keys get the versions that they had in the backup.
func (w *World) restoreDCS(backup []dcs.Item) {
	s := w.store
	before := s.items
	s.items = slices.Clone(backup)
	s.revision++
	clear(s.sessions)
	w.oracle.leaseRecordTampered = true
	w.onStoreChanged(nil, before)
}
