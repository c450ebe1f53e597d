package simcluster

import (
	"slices"

	"github.com/pgregent/pgregent/dcs"
)

// backUpDCS takes a snapshot of the permanent keys.
func (w *World) backUpDCS() {
	w.dcsBackup = slices.DeleteFunc(slices.Clone(w.store.items), func(it dcs.Item) bool { return it.Session != "" })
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
