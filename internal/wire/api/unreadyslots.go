package api

import (
	"slices"

	"github.com/pgregent/pgregent/internal/core/cluster"
)

// UnreadyLogicalSlots returns the sorted names of the logical slots of which a standby has no ready copy. It returns
// nil if that is unknown, as for a Patroni member, which does not report its slots.
func (a PollResult) UnreadyLogicalSlots(c cluster.Cluster) (names []string) {
	peer, own := a.PolicyPeer(cluster.Member{}), a.Status.Pgregent
	if own == nil || !peer.InRecovery || own.WasPrimary {
		return nil
	}
	names = slices.Concat(c.Status.UndeclaredSlots, c.CopiedLogicalSlots())
	names = slices.DeleteFunc(names, func(name string) bool { return slices.Contains(peer.ReadySlotNames, name) })
	return slices.Compact(slices.Sorted(slices.Values(names)))
}
