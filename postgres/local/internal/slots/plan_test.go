//go:build linux

package slots

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// A physical slot whose standby now streams from another member keeps its xmin. It is released when that is allowed.
// Otherwise, as during a DCS outage or a pause, it must still advance, or it retains all WAL.
func TestAbandonedSlotWithXmin(t *testing.T) {
	for name, c := range map[string]struct {
		keep, settled bool
		want          slotAction
	}{
		"normal operation":    {settled: true, want: slotReleaseXmin},
		"DCS outage or pause": {settled: true, keep: true, want: slotAdvance},
		"no leader":           {want: slotAdvance},
	} {
		t.Run(name, func(t *testing.T) {
			v := slotPlanner{
				DesiredSlots: postgres.DesiredSlots{Keep: c.keep, LeaderKnown: c.settled,
					Wanted: map[string]postgres.DesiredSlot{"b": {At: 200}}},
				existing: map[string]*slotRow{
					"b": {Slot: postgres.Slot{Name: "b", Type: "physical", RestartLSN: 100, HasXmin: true}}},
			}
			steps := v.plan()
			require.Len(t, steps, 1)
			require.Equal(t, c.want, steps[0].action)
		})
	}
}

// Nothing advances the archive slot once it is not desired, so it would retain all WAL.
func TestArchiveSlotIsAlwaysDropped(t *testing.T) {
	v := slotPlanner{
		DesiredSlots: postgres.DesiredSlots{Keep: true, Ignored: []postgres.SlotMatch{{Type: "physical"}}},
		existing:     map[string]*slotRow{postgres.ArchiveSlot: {Slot: postgres.Slot{Name: postgres.ArchiveSlot, Type: "physical"}}},
	}
	steps := v.plan()
	require.Len(t, steps, 1)
	require.Equal(t, slotDrop, steps[0].action)
}

// The slot of a removed member is dropped immediately even if Patroni created it, but never while it is in use.
func TestSlotOfRemovedMember(t *testing.T) {
	for name, c := range map[string]struct {
		slot postgres.Slot
		want slotAction
	}{
		"unused":       {postgres.Slot{Name: "b", Type: "physical"}, slotDrop},
		"active":       {postgres.Slot{Name: "b", Type: "physical", Active: true}, slotKeep},
		"logical":      {postgres.Slot{Name: "b", Type: "logical"}, slotKeep},
		"another name": {postgres.Slot{Name: "c", Type: "physical"}, slotKeep},
	} {
		v := slotPlanner{
			DesiredSlots: postgres.DesiredSlots{Removed: "b", UnusedTimeout: time.Hour},
			unusedFor:    func(string) time.Duration { return 0 },
		}
		action, _ := v.planUnwanted(&slotRow{Slot: c.slot})
		require.Equal(t, c.want, action, name)
	}
}

// TestAdvanceSteps covers advancing a slot over a long distance.
func TestAdvanceSteps(t *testing.T) {
	const gb = 1 << 30
	require.Equal(t, []wal.LSN{7}, splitAdvanceIntoSteps(5, 7))
	require.Equal(t, []wal.LSN{5 + gb, 5 + 2*gb, 6 + 2*gb}, splitAdvanceIntoSteps(5, 6+2*gb))
	require.Equal(t, []wal.LSN{5 + gb}, splitAdvanceIntoSteps(5, 5+gb))
}
