package replication

import (
	"fmt"
	"maps"
	"slices"

	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/dynconfig"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
	"github.com/pgregent/pgregent/problem"
)

// latestRestore returns the name of the latest restore in a history, and where its timeline begins. The name is "" if there
// is none.
func latestRestore(h wal.History) (name string, fork wal.LSN) {
	timeline := h.Tip
	for _, s := range slices.Backward(h.Switches) {
		switch p := (cluster.Promotion{ID: s.PromotionID}); {
		case p.IsRestore():
			return p.ID, s.LSN
		case p.RestoresLostCluster(), timeline == h.Restored:
			// The timeline alone is not unique, because a major upgrade starts again at 1.
			return fmt.Sprintf("timeline-%d-at-%v", timeline, s.LSN), s.LSN
		}
		timeline = s.Timeline
	}
	return "", 0
}

// withheldSlotsOf returns the slots that the cluster withholds, given the leader's last record and the state of a server.
func withheldSlotsOf(record cluster.WithheldSlots, declared map[string]dynconfig.PermanentSlot, server postgres.Status) cluster.WithheldSlots {
	restore, fork := latestRestore(server.History)
	if server.Role != postgres.RolePrimary || restore == "" || restore == record.Restore {
		return record.Unconfirmed(declared)
	}
	// The restore may be long past, if the cluster was adopted or the DCS has lost its keys. A slot that was created or has
	// advanced since then has a consumer that must not be cut off. An invalidated slot has no position, and admits no consumer.
	affected := maps.Clone(declared)
	for _, slot := range server.Slots {
		if slot.RestartLSN >= fork || slot.RestartLSN == 0 {
			delete(affected, slot.Name)
		}
	}
	return cluster.WithholdSlots(restore, affected)
}

func (s *Slots) withheldSlots() cluster.WithheldSlots {
	if s.config.StandbyCluster { // It has no logical slots, so a restore of its source affects no consumer here.
		restore, _ := latestRestore(s.server.History)
		return cluster.WithheldSlots{Restore: restore}
	}
	return withheldSlotsOf(s.store.Status.WithheldSlots, s.config.Slots, s.server.Status)
}

// postponeLogicalSlots keeps w from creating logical slots while it is unknown whether the server has been restored. A server
// that recovers to a target promotes itself, possibly between the last observation and the call of SyncSlots.
func (s *Slots) postponeLogicalSlots(w *postgres.DesiredSlots) {
	seen, leader := s.server.Status, s.store.Leader.Name
	hasKnownHistory := seen.Role == postgres.RolePrimary && (seen.Timeline <= 1 || seen.History.Tip == seen.Timeline)
	followsLeader := seen.Role == postgres.RoleReplica && leader != "" && leader != s.self.Name
	if hasKnownHistory || followsLeader {
		return
	}
	for _, name := range slices.Sorted(maps.Keys(w.Wanted)) {
		exists := slices.ContainsFunc(seen.Slots, func(slot postgres.Slot) bool { return slot.Name == name })
		if w.Wanted[name].Logical() && !exists {
			delete(w.Wanted, name)
			w.Ignored = append(w.Ignored, postgres.SlotMatch{Name: name}) // It may have been created since the observation.
		}
	}
}

// reportWithheldSlots makes the leader report each slot that waits for an operator.
func (s *Slots) reportWithheldSlots() {
	var found []problem.Problem
	if withheld := s.withheldSlots(); s.lease.HoldsLease() && s.config.Settings.UseSlots {
		for _, name := range withheld.Names {
			found = append(found, problem.Problem{
				Code:    problem.SlotWithheld,
				Subject: name,
				Cause: fmt.Sprintf("permanent logical slot %q is not provided since the cluster was restored, because its "+
					"consumer may have changes that the restore discarded, and would skip new commits", name),
				Remedy: "make the consumer discard its position and its data, and then run `" + withheld.ConfirmCommandLine(name) + "`",
			})
		}
	}
	s.problems.ReplaceForSource(component.SourceWithheldSlots, found)
}
