package agent

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// slotOwner is a member, and the cluster that its slots follow from. Its methods depend on nothing else.
type slotOwner struct {
	name     string
	tags     cluster.Tags
	leads    bool
	ttl      time.Duration // member_slots_ttl
	members  []cluster.Member
	leader   string
	status   cluster.LeaderStatus
	reported map[string]wal.LSN // how far members say that they have received, beside what the store has
	// permanent slots, and whether this is a standby cluster
	permanent map[string]cluster.PermanentSlot
	standby   bool
}

func newSlotOwner(c cluster.Cluster, d cluster.Dynamic, name string, tags cluster.Tags, leads bool) slotOwner {
	return slotOwner{name: name, tags: tags, leads: leads, ttl: d.MemberSlotsTTL, members: c.Members,
		leader: c.Leader.Name, status: c.Status, permanent: d.Slots, standby: d.StandbyCluster}
}

// slots are those that the member should have (reference section 5.14.2): a slot for every other member, so that all of
// them find theirs after a failover, and the permanent ones. faults say what cannot be as it was asked for.
func (o slotOwner) slots() (wanted map[string]postgres.SlotWish, faults []string) {
	wanted = map[string]postgres.SlotWish{}
	owners := map[string]string{}
	for _, m := range o.members {
		used := o.feeds(m)
		switch {
		case m.Name == o.name || m.Tags.NoStream():
			continue
		case o.ttl <= 0 && !used, o.neverLeads() && m.Tags.ReplicateFrom() != o.name:
			continue
		}
		slot := cluster.SlotName(m.Name)
		if other := owners[slot]; other != "" {
			faults = append(faults, fmt.Sprintf("the members %s and %s share the replication slot %s: give one of them another name", other, m.Name, slot))
		}
		owners[slot] = m.Name
		wanted[slot] = postgres.SlotWish{At: o.reached(slot, m), Used: used}
	}
	own := cluster.SlotName(o.name)
	if o.neverLeads() {
		return wanted, faults // it needs no slots but for those that stream from it
	}
	for _, slot := range o.status.RetainSlots {
		if _, ok := wanted[slot]; !ok && slot != own {
			// On the leader it waits for its owner as it is: made anew, it would hold back none of the WAL from before.
			wanted[slot] = postgres.SlotWish{At: o.status.Slots[slot], Used: o.leads}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(o.permanent)) {
		slot, at := o.permanent[name], o.status.Slots[name]
		_, taken := wanted[name]
		switch {
		case !o.applies(slot):
		case slot.Logical() && (taken || name == own):
			faults = append(faults, fmt.Sprintf("the permanent logical slot %s has the name of a member's slot: give it another one", name))
		case slot.Logical():
			wanted[name] = postgres.SlotWish{Database: slot.Database, Plugin: slot.Plugin, At: at, Used: o.leads}
		case !taken && name != own:
			wanted[name] = o.physical(name)
		}
	}
	return wanted, faults
}

// neverLeads reports whether the member has no use for a leader's slots. One that may not lead by its tag can do so all
// the same: it led when it got the tag, or an operator has asked for it.
func (o slotOwner) neverLeads() bool { return o.tags.NoFailover() && !o.isLeader() }

func (o slotOwner) isLeader() bool { return o.leads || o.name == o.leader }

// physical is a permanent physical slot. One with the name of a member is for that, wherever it streams from.
func (o slotOwner) physical(name string) postgres.SlotWish {
	for _, m := range o.members {
		if cluster.SlotName(m.Name) == name {
			return postgres.SlotWish{At: o.reached(name, m), Used: o.feeds(m)}
		}
	}
	return postgres.SlotWish{At: o.status.Slots[name], Used: o.leads}
}

// feeds reports whether another member is to stream from this one.
func (o slotOwner) feeds(m cluster.Member) bool {
	from := o.source(m.Name, m.Tags)
	if o.leads {
		return from == "" || from == o.name
	}
	return from == o.name && m.Name != o.leader
}

// source is the member that another one cascades from; empty: it follows the leader.
func (o slotOwner) source(name string, tags cluster.Tags) string {
	return (&cluster.Cluster{Members: o.members}).Upstream(name, tags)
}

func (o slotOwner) member(name string) (cluster.Member, bool) {
	return (&cluster.Cluster{Members: o.members}).Member(name)
}

// reached is how far the owner of a slot has come. The key status has what the leader's slots say, which do not move
// while their owner streams from another member.
func (o slotOwner) reached(slot string, m cluster.Member) wal.LSN {
	at := o.status.Slots[slot]
	leader, _ := o.member(o.leader)
	major, err := strconv.Atoi(strings.Split(leader.Version, ".")[0])
	if m.Tags.ReplicateFrom() != "" || err == nil && major < 4 { // which does not write it for members
		return max(at, m.Location, o.reported[m.Name])
	}
	return at
}

// applies reports whether a permanent slot is for this member.
func (o slotOwner) applies(slot cluster.PermanentSlot) bool {
	other := "standby"
	if o.standby {
		other = cluster.RolePrimary
	}
	if slot.ClusterType == other { // any other text is none, as in Patroni: nobody loses a slot for a slip
		return false
	}
	return !slot.Logical() || !o.standby && (o.isLeader() || len(o.path()) > 0)
}

// path are the members by which this one gets its WAL, from itself up to the one that follows the leader. Empty: it
// comes from an archive somewhere in between, or members cascade from each other in a circle.
func (o slotOwner) path() (names []string) {
	name, tags := o.name, o.tags
	for range len(o.members) + 1 {
		if tags.NoStream() {
			return nil
		}
		names = append(names, name)
		from := o.source(name, tags)
		if from == "" {
			return names
		}
		m, _ := o.member(from)
		name, tags = m.Name, m.Tags
	}
	return nil
}

// through is the slot on the leader that holds back what this member needs; empty: none does.
func (o slotOwner) through() string {
	if path := o.path(); len(path) > 0 {
		return cluster.SlotName(path[len(path)-1])
	}
	return ""
}

// asksForLogical reports whether there is a permanent logical slot at all, for whomever. Mostly there is none, and the
// rest need not be worked out at each turn.
func (o slotOwner) asksForLogical() bool {
	for _, slot := range o.permanent {
		if slot.Logical() {
			return true
		}
	}
	return false
}

// logical are the logical slots among those that the member should have as a replica.
func (o slotOwner) logical() (names []string) {
	if !o.asksForLogical() {
		return nil
	}
	o.leads = false
	wanted, _ := o.slots()
	for name, slot := range wanted {
		if slot.Logical() {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// feedback reports whether the member has to tell its upstream which rows are still needed: for logical slots of its
// own, or of members that get their WAL through it (reference section 5.14.4).
func (o slotOwner) feedback() bool {
	if !o.asksForLogical() {
		return false
	}
	if len(o.logical()) > 0 {
		return true
	}
	return slices.ContainsFunc(o.members, func(m cluster.Member) bool {
		other := o
		other.name, other.tags = m.Name, m.Tags
		return m.Name != o.leader && slices.Contains(other.path(), o.name) && len(other.logical()) > 0
	})
}
