package replication

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/internal/format/slotname"
	"github.com/pgregent/pgregent/internal/problemcode"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
	"github.com/pgregent/pgregent/problem"
)

// SlotsToBlock returns the logical slots whose consumers could skip commits without an error if this replica were promoted now.
// The local WAL ends on the given timeline, and wroteTimeline reports whether this member wrote that one as the primary.
//
// A consumer resumes at an LSN, and PostgreSQL does not ask on which timeline. If the consumer has read WAL that this server lacks,
// it has commits that no longer exist, and it skips those that the new primary writes up to its position. Only the lost primary knew
// how far the consumer had read. A slot is therefore blocked unless the consumer cannot be ahead: this server has all of the last
// primary's WAL, or that primary sent nothing to the consumer that this server had not received (PostgreSQL 17 and later).
//
// A slot that is missing here is blocked too. Its consumer or the configuration would create it again, at the end of the WAL.
func (s *Slots) SlotsToBlock(timeline wal.Timeline, wroteTimeline bool) []string {
	if !s.protectsLogicalSlots() {
		return nil
	}
	published := s.Store.Status.LogicalSlots
	wasLastPrimary := wroteTimeline && published.Timeline <= timeline
	wasAwaited := s.Store.ConsumersWaitFor(s.Self.Name, s.Config.Tags(), s.Config.SynchronousMode != "")
	names := slices.Collect(maps.Keys(published.Blocked))
	for _, name := range s.Store.CopiedLogicalSlots() {
		i := slices.IndexFunc(s.Server.Slots, func(slot postgres.Slot) bool { return slot.Name == name && slot.Type == "logical" })
		isSafe := i >= 0 && (wasLastPrimary || s.hasAllWAL || wasAwaited && s.Server.Slots[i].Failover)
		if !isSafe {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// Block blocks slots. Call it before the promotion, which must not proceed if it fails, and again after it. The first call
// keeps consumers out until the second has finished.
func (s *Slots) Block(ctx context.Context, names []string) error {
	if len(names) == 0 {
		return nil
	}
	s.retryNeeded = true
	return sched.RunWithTimeout(ctx, s.Host, slotSyncTimeout, func(ctx context.Context) error { return s.Postgres.BlockSlots(ctx, names) })
}

// reportBlockedSlots makes the leader report each slot that waits for an operator.
func (s *Slots) reportBlockedSlots() {
	var found []problem.Problem
	if blocked := s.logicalSlots().Blocked; s.lease.HoldsLease() && s.Server.Role == postgres.RolePrimary {
		for _, name := range slices.Sorted(maps.Keys(blocked)) {
			held := slotname.Held(name)
			remedy := fmt.Sprintf("reset the consumer, and if it has discarded its position and its data, run "+
				"`SELECT pg_drop_replication_slot('%s')`", name)
			if i := slices.IndexFunc(s.Server.Slots, func(slot postgres.Slot) bool { return slot.Name == held }); i >= 0 {
				remedy = fmt.Sprintf("if the consumer's position is at most %v, run `SELECT pg_drop_replication_slot('%s'), "+
					"pg_copy_logical_replication_slot('%s', '%[2]s')` in database %[4]q; otherwise %s",
					blocked[name], name, held, s.Server.Slots[i].Database, remedy)
			}
			found = append(found, problem.Problem{
				Code:    problemcode.SlotBlocked,
				Subject: name,
				Cause:   fmt.Sprintf("logical slot %q is blocked since a change of leader, because its consumer could skip commits", name),
				Remedy:  remedy,
			})
		}
	}
	s.Problems.ReplaceForSource(component.SourceBlockedSlots, found)
}
