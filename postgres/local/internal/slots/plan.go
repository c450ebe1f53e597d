package slots

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/format/slotname"
	"github.com/pgregent/pgregent/postgres"
)

// slotRow is a row of pg_replication_slots.
type slotRow struct {
	postgres.Slot
	Temporary   bool   `json:"temporary"`
	CatalogXmin uint32 `json:"catalog_xmin"`
	Synced      bool   `json:"synced"` // PostgreSQL 17 and later
}

func (r *slotRow) holdsBackVacuum() bool { return r.HasXmin || r.CatalogXmin != 0 }

// slotAction is the action that reconciles a slot.
type slotAction int

const (
	slotKeep slotAction = iota
	slotDrop
	slotCreate
	slotRecreate
	slotAdvance
	slotReleaseXmin
	slotCopy     // on a replica: copy it from the leader, or remove it, while the server is stopped
	slotFailover // enable its failover property
)

// slotStep is the planned action for one slot.
type slotStep struct {
	name   string
	action slotAction
	reason string // the reason for a destructive action
	err    error  // why the desired state cannot be reached
}

// slotPlanner holds the inputs for planning slot actions.
type slotPlanner struct {
	postgres.DesiredSlots
	existing   map[string]*slotRow
	inRecovery bool
	major      int
	owned      map[string]bool                 // slots that pgregent created or adopted, and drops when no longer desired
	local      map[string]bool                 // physical slots that are not desired, and have had a consumer on this replica
	unusedFor  func(name string) time.Duration // how long a slot has been unused
}

// updateOwnership takes ownership of desired slots that pgregent has not created. PostgreSQL 17 and later create failover slots
// on a replica automatically, and Patroni may have created a member's slot. They would otherwise count as a user's when they are
// no longer desired. It also records which slots have had a consumer on this replica, and forgets slots that have disappeared.
// It reports whether anything changed.
func (v *slotPlanner) updateOwnership() (changed bool) {
	local := map[string]bool{}
	for name, slot := range v.existing {
		_, wanted := v.Wanted[name]
		hasConsumer := v.local[name] || slot.Active && v.followsLeader()
		if hasConsumer && !wanted && v.inRecovery && v.isForeign(slot) {
			local[name] = true
		}
	}
	changed = !maps.Equal(local, v.local)
	v.local = local
	for name := range v.owned {
		if _, wanted := v.Wanted[name]; !wanted && v.existing[name] == nil {
			delete(v.owned, name)
			changed = true
		}
	}
	for name, desired := range v.Wanted {
		switch slot := v.existing[name]; {
		case desired.Undeclared && v.inRecovery && v.owned[name]: // The leader has kept the slot, so it is its consumer's now.
			delete(v.owned, name)
			changed = true
		case desired.Undeclared || slot == nil || v.owned[name]:
		case desired.Logical() && slot.Failover, !desired.Logical() && slot.Type == "physical":
			v.owned[name], changed = true, true
		}
	}
	return changed
}

// followsLeader reports whether this server is a replica, and another member is the leader.
func (v *slotPlanner) followsLeader() bool { return v.inRecovery && v.Leader.Host != "" }

// isForeign reports whether DesiredSlots.KeepForeign applies to a slot that is not desired.
func (v *slotPlanner) isForeign(slot *slotRow) bool {
	return v.KeepForeign && slot.Type == "physical" && !slot.Temporary && !v.owned[slot.Name]
}

// usesNativeSync reports whether PostgreSQL itself synchronizes failover slots on this server.
func (v *slotPlanner) usesNativeSync() bool { return v.inRecovery && v.Direct && v.major >= 17 }

// awaitsNativeSync reports whether slot synchronization has a slot to advance or drop.
func (v *slotPlanner) awaitsNativeSync() bool {
	if !v.usesNativeSync() {
		return false
	}
	for name, desired := range v.Wanted {
		if slot := v.existing[name]; desired.Logical() && slot != nil && !slot.Temporary && slot.Confirmed < desired.At {
			return true
		}
	}
	for name, slot := range v.existing {
		if slot.Synced && !v.Wanted[name].Logical() {
			return true
		}
	}
	return false
}

// plan returns the planned actions, sorted by name, with logical slots last. Creating a logical slot can wait hours
// for open transactions, and standbys must not wait for that.
func (v *slotPlanner) plan() []slotStep {
	names := slices.AppendSeq(slices.Collect(maps.Keys(v.Wanted)), maps.Keys(v.existing))
	slices.Sort(names)
	var steps []slotStep
	for _, name := range slices.Compact(names) {
		step := slotStep{name: name}
		desired, wanted := v.Wanted[name]
		switch slot := v.existing[name]; {
		case name == slotname.ConflictDetection && v.major >= 19:
			if slot != nil && v.inRecovery { // Something other than pgregent has started the standby.
				step.err = errors.New("it holds back vacuum, and cannot be dropped while PostgreSQL runs: restart PostgreSQL on this standby")
			}
		case !wanted:
			step.action, step.reason = v.planUnwanted(slot)
		case !slotname.Valid(name):
			step.err = errors.New("invalid slot name: use at most 63 characters from a-z, 0-9 and _")
		case desired.Undeclared && !v.inRecovery:
			step.action, step.reason = v.planUndeclared(slot)
		case slot == nil && !desired.Logical() || slot == nil && !v.inRecovery:
			step.action = slotCreate
		case slot == nil && desired.At != 0: // otherwise the leader has not created it yet
			step.action = slotCopy
		case slot == nil:
		case desired.Logical() && slot.IsPlaceholder() && !v.inRecovery: // It is blocked until an operator drops it.
		case describeMismatch(desired, slot) != "":
			step.action, step.reason, step.err = v.planMismatched(slot, describeMismatch(desired, slot))
		case slot.isInvalidatedPhysical() && !v.Keep: // even if it is active; see WALStatusSQL
			step.action = slotRecreate
			step.reason = "it is invalidated"
		case desired.Logical() && v.lacksFailover(slot):
			step.action = slotFailover
		case slot.Temporary && slot.Synced && desired.At != 0:
			// Slot synchronization cannot start at a catalog_xmin that is older than the replica's. The slot stays temporary until
			// its consumer advances, which an idle one never does.
			step.action = slotCopy
		case slot.Active || slot.Temporary:
		case slot.WALStatus == "lost" && desired.Logical() && !v.inRecovery:
			// With a new slot, the consumer would skip the lost changes without an error. This one makes it fail until an
			// operator drops the slot.
		case slot.WALStatus == "lost" && !v.Keep:
			step.action, step.reason = slotRecreate, "its WAL has been removed"
		case desired.Logical():
			step.action, step.reason = v.planLogical(desired, slot)
		default:
			step.action, step.reason = v.planPhysical(desired, slot)
		}
		if step.action != slotKeep || step.err != nil {
			steps = append(steps, step)
		}
	}
	physical := func(step slotStep) bool { return !v.Wanted[step.name].Logical() }
	logical := slices.DeleteFunc(slices.Clone(steps), physical)
	return append(slices.DeleteFunc(steps, func(step slotStep) bool { return !physical(step) }), logical...)
}

// lacksFailover reports whether a logical slot of a primary needs its failover property now. Without it, the slot is not
// synchronized, and its consumer receives changes that no standby has.
func (v *slotPlanner) lacksFailover(slot *slotRow) bool {
	isUsable := slot.Confirmed != 0 && slot.WALStatus != "lost" && !slot.Temporary // It has no position while it is being created.
	mayInterrupt := !slot.Active || !v.Keep
	return !v.inRecovery && v.major >= 17 && !slot.Failover && isUsable && mayInterrupt
}

// planUndeclared chooses the action for a primary's logical slot that is not in the configuration. slot is nil if it is gone.
func (v *slotPlanner) planUndeclared(slot *slotRow) (slotAction, string) {
	switch {
	case slot == nil || slot.Type != "logical":
	case v.owned[slot.Name] && !slot.Active: // It was removed from the configuration.
		return v.planUnwanted(slot)
	case v.lacksFailover(slot):
		return slotFailover, ""
	}
	return slotKeep, ""
}

// describeMismatch describes how a slot differs from the desired one, or returns "".
func describeMismatch(w postgres.DesiredSlot, slot *slotRow) string {
	switch kind := "physical"; {
	case w.Logical() && slot.Type == "logical":
		if slot.Plugin != w.Plugin || slot.Database != w.Database {
			return fmt.Sprintf("it has database %s and plugin %s, but the configuration specifies database %s and plugin %s",
				slot.Database, slot.Plugin, w.Database, w.Plugin)
		}
	case w.Logical():
		kind = "logical"
		fallthrough
	case slot.Type != kind || slot.Temporary:
		return fmt.Sprintf("it is a %s slot, but a permanent %s slot is required", slot.Type, kind)
	}
	return ""
}

func (v *slotPlanner) planMismatched(slot *slotRow, why string) (slotAction, string, error) {
	if slot.Active || slot.Temporary || v.Keep {
		return slotKeep, "", errors.New("a slot with this name already exists: " + why)
	}
	return slotRecreate, why, nil
}

// newSlotGrace is how long a slot that may be new is kept, whatever UnusedTimeout is. The agent may not have observed a primary's
// logical slot yet, and the consumer of a replica's physical slot may not have connected yet.
const newSlotGrace = time.Minute

// planUnwanted chooses the action for a slot that is not desired.
func (v *slotPlanner) planUnwanted(slot *slotRow) (slotAction, string) {
	switch {
	case slot.Name == postgres.ArchiveSlot && !slot.Active:
		return slotDrop, "the WAL that it retained for the archive is no longer needed"
	case v.Keep || slot.Active || slot.Temporary || slices.ContainsFunc(v.Ignored, slot.Matches):
	case slot.Type == "logical" && v.inRecovery && !v.LeaderKnown && !v.StandbyCluster:
		// This server may be the last primary, with a slot that it had no time to publish.
	case slotname.IsHeld(slot.Name) && !v.inRecovery:
		if !v.isBlockedSlotHeldIn(slot.Name) {
			return slotDrop, "the slot whose position it kept is no longer blocked"
		}
	case slot.Failover && (v.inRecovery || !v.owned[slot.Name]):
		switch {
		case v.inRecovery && slot.Synced && v.StandbyCluster: // PostgreSQL neither drops a synced slot here nor allows dropping it
			return slotCopy, ""
		case v.inRecovery && !slot.Synced && v.LeaderKnown:
			return slotDrop, "it remains from when this server was the primary; it retains WAL and prevents PostgreSQL " +
				"from synchronizing the leader's slot"
		}
	case slot.Name == v.Removed && slot.Type == "physical":
		return slotDrop, "its member was removed"
	case v.owned[slot.Name]:
		return slotDrop, "it is no longer needed by a member or by the configuration"
	case v.isForeign(slot) && (!v.followsLeader() || v.local[slot.Name]):
		if v.LeaderKnown && slot.holdsBackVacuum() && v.unusedFor(slot.Name) >= v.UnusedTimeout && slot.RestartLSN != 0 {
			return slotReleaseXmin, ""
		}
	case v.isForeign(slot) && slot.IsPlaceholder() && v.unusedFor(slot.Name) < newSlotGrace:
	case v.inRecovery:
		return slotDrop, "it is neither a copy of a slot of the leader nor listed in ignore_slots, so it only retains WAL"
	case slot.Type == "logical" && v.unusedFor(slot.Name) < newSlotGrace:
	case v.unusedFor(slot.Name) >= v.UnusedTimeout:
		return slotDrop, fmt.Sprintf("it is not listed in slots or ignore_slots in the dynamic configuration, and has been "+
			"inactive for %v", v.UnusedTimeout)
	}
	return slotKeep, ""
}

// planPhysical chooses the action that keeps a physical slot usable and as far advanced as possible.
func (v *slotPlanner) planPhysical(w postgres.DesiredSlot, slot *slotRow) (slotAction, string) {
	mayDrop := v.LeaderKnown && !v.Keep
	switch {
	case slot.RestartLSN == 0:
		return slotRecreate, "it does not reserve WAL"
	case slot.HasXmin && !w.Used && mayDrop:
		return slotReleaseXmin, "its xmin holds back vacuum for a standby that streams from another server"
	case mayDrop && slot.holdsBackVacuum() && v.unusedFor(slot.Name) >= v.UnusedTimeout:
		// The slot of a member outlives UnusedTimeout if the member's agent runs but its server does not.
		return slotReleaseXmin, ""
	case !w.Used && w.At > slot.RestartLSN:
		// Advance the slot even if it has an xmin and may not be recreated yet. Otherwise it would retain all WAL.
		return slotAdvance, ""
	}
	return slotKeep, ""
}

// planLogical chooses the action that keeps a logical slot at its consumer's position.
func (v *slotPlanner) planLogical(w postgres.DesiredSlot, slot *slotRow) (slotAction, string) {
	switch {
	case !v.inRecovery || slot.Synced:
	case v.usesNativeSync() && (slot.Failover || w.Undeclared) && v.Leader.Host != "" && !v.Keep:
		return slotDrop, "PostgreSQL's slot synchronization will recreate it from the leader's slot"
	case w.At > slot.Confirmed:
		return slotAdvance, ""
	}
	return slotKeep, ""
}
