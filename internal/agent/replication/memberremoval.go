package replication

import (
	"context"
	"slices"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/pg/slotname"
	"github.com/pgregent/pgregent/internal/wire/cluster"
)

// An operator removes an absent member by writing a cluster.MemberRemoval record. The leader then ends the
// retention of the member's slot early, in three steps:
//
//  1. It omits the slot from retain_slots in the status key, and the member from the list of seen members. Replicas drop their
//     copies of the slot when they read that.
//  2. It drops its own slot.
//  3. It deletes the request.
//
// Each step follows from the DCS content, so a new leader continues where the previous one stopped. "Removing a member"
// in docs/internals/arguments.md says why this is safe.

// memberRemovalRequest returns the pending request to remove a member, and the name of that member's slot.
func (s *Slots) memberRemovalRequest() (request cluster.MemberRemoval, slot string, ok bool) {
	request = s.Store.MemberRemoval
	return request, slotname.ForMember(request.Member), request.Active()
}

// slotRequestedForRemoval returns the slot whose retention an operator has ended, or "". A request waits during a pause.
func (s *Slots) slotRequestedForRemoval() string {
	if _, slot, ok := s.memberRemovalRequest(); ok && !s.Config.Pause && !s.Store.HasSlotOwner(slot) {
		return slot
	}
	return ""
}

// removedMemberSlotToDrop is like slotRequestedForRemoval, but returns "" until the status key no longer lists the slot.
func (s *Slots) removedMemberSlotToDrop() string {
	if slot := s.slotRequestedForRemoval(); !slices.Contains(s.Store.Status.RetainSlots, slot) {
		return slot
	}
	return ""
}

// FinishMemberRemoval deletes the request, on the leader, when it has been carried out or the member has returned.
// After a failure, the next cycle tries again.
func (s *Slots) FinishMemberRemoval(ctx context.Context) {
	request, slot, ok := s.memberRemovalRequest()
	if !ok {
		return
	}
	_, isLeader := s.lease.LatestEpoch()
	returned := s.Store.HasSlotOwner(slot)
	done := slot == s.removedMemberSlotToDrop() && (slot == s.lastDroppedSlot || !s.Config.Settings.UseSlots)
	done = done && cluster.ReadSeenMembers(s.Store.Snapshot).NameForSlot(slot) == ""
	if !isLeader || !returned && !done {
		return
	}
	err := s.lease.Commit(ctx, dcs.Txn{
		If:   []dcs.Cond{{Key: cluster.KeyMemberRemoval, Version: dcs.Version(request.Version)}},
		Then: []dcs.Op{dcs.Delete(cluster.KeyMemberRemoval)},
	})
	if err == nil && !returned {
		s.Log.Info("removed member", "name", request.Member, "slot", slot)
	}
}
