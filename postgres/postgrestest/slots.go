package postgrestest

import (
	"testing"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// syncSlots reconciles the server to the given unused physical slots, ignoring the slot named operators.
func (n *node) syncSlots(at map[string]wal.LSN) error {
	w := postgres.DesiredSlots{LeaderKnown: true, Ignored: []postgres.SlotMatch{{Name: "operators", Type: "physical"}},
		Wanted: map[string]postgres.DesiredSlot{}}
	for name, at := range at {
		w.Wanted[name] = postgres.DesiredSlot{At: at}
	}
	_, err := n.caps.Slots.SyncSlots(n.callContext(), w)
	return err
}

// createSlots gives the server slots for the named members, if its controller manages slots.
func (n *node) createSlots(members ...string) {
	n.t.Helper()
	if n.caps.Slots == nil {
		return
	}
	at := map[string]wal.LSN{}
	for _, name := range members {
		at[name] = 0
	}
	n.must("slots", n.syncSlots(at))
}

// testSlots checks that slots are created and advanced in both roles, and dropped when no longer desired.
func testSlots(t *testing.T, h Harness) {
	a := newPrimary(t, h, "a")
	b := newReplica(t, h, "b", a)
	sender := a.waitFor("streaming from the slot", func(st postgres.Status) bool {
		return len(st.Slots) > 0 && st.Slots[0].Active
	})
	if len(sender.Slots) != 1 || sender.Slots[0].Name != "b" || !sender.Slots[0].Active ||
		sender.Slots[0].Type != "physical" {
		t.Errorf("status of the slot: %+v", sender.Slots)
	}
	a.queryValue("SELECT pg_create_physical_replication_slot('operators'), pg_create_physical_replication_slot('forgotten')")
	for _, n := range []*node{a, b} {
		n.must("slots", n.syncSlots(map[string]wal.LSN{"c": 0, "d": 0, "b": 0}))
	}
	a.queryValue("CREATE TABLE t AS SELECT generate_series(1, 10000) AS i")
	b.waitReplayed(a)
	to := b.ctl.Observe(b.callContext()).Replayed
	for _, n := range []*node{a, b} {
		n.must("advance", n.syncSlots(map[string]wal.LSN{"c": to, "d": to + 1<<40, "b": 0}))
		slots := map[string]postgres.Slot{}
		for _, s := range n.ctl.Observe(n.callContext()).Slots {
			slots[s.Name] = s
		}
		if slots["c"].RestartLSN < to || slots["d"].RestartLSN < to {
			t.Errorf("%s: slots were not advanced to %X: %+v", n.setup.Name, uint64(to), slots)
		}
	}
	a.openController() // slot ownership survives an agent restart
	a.must("drop", a.syncSlots(map[string]wal.LSN{"c": 0}))
	names := map[string]bool{}
	for _, s := range a.ctl.Observe(a.callContext()).Slots {
		names[s.Name] = true
	}
	if !names["c"] || !names["b"] || !names["operators"] || len(names) != 3 {
		t.Errorf("the slots are %v; want c, b because it is in use, and operators because it is ignored", names)
	}
	if err := a.syncSlots(map[string]wal.LSN{"Bad-Name": 0, "e": 0}); err == nil {
		t.Error("an invalid slot name returned no error")
	} else if a.queryValue("SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'e'") != "1" {
		t.Error("an invalid slot name prevented the creation of the other slots")
	}
}
