package cluster

import (
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/pg/slotname"
)

// KeyRoster holds the Roster, which the leader maintains. No HA decision depends on it. Patroni ignores it.
const KeyRoster = "roster"

// Roster lists, by name, the members that have had a key and have not been removed.
type Roster map[string]RosterEntry

// RosterEntry is one member of a Roster.
type RosterEntry struct {
	// DownSince is when a leader first found the member's key missing. It is zero while the key exists.
	DownSince time.Time `json:"down_since,omitzero"`
}

// ReadRoster returns the roster in a snapshot. It is empty if the key is absent or unreadable.
func ReadRoster(snap dcs.Snapshot) Roster {
	item, _ := snap.Item(KeyRoster)
	var roster Roster
	if json.Unmarshal(item.Value, &roster) != nil || roster == nil {
		return Roster{}
	}
	return roster
}

// NameForSlot returns the name of the member that owns a replication slot, or "".
func (r Roster) NameForSlot(slot string) string {
	for _, name := range slices.Sorted(maps.Keys(r)) {
		if slotname.ForMember(name) == slot {
			return name
		}
	}
	return ""
}

// AbsentMembers returns the data members that have no key and have not been removed. c is the decoded snap.
//
// Patroni does not maintain the roster. Under a Patroni leader, an absent member is therefore known only by the name of its
// slot, and only for member_slots_ttl.
func (c *Cluster) AbsentMembers(snap dcs.Snapshot) Roster {
	absent := Roster{}
	if !c.HasPatroniLeader() {
		absent = ReadRoster(snap)
	}
	for _, slot := range c.Status.RetainSlots {
		if absent.NameForSlot(slot) == "" {
			absent[slot] = RosterEntry{}
		}
	}
	maps.DeleteFunc(absent, func(name string, _ RosterEntry) bool { return c.HasSlotOwner(slotname.ForMember(name)) })
	return absent
}
