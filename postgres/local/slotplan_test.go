package local

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
)

// A physical slot whose standby now streams from another member keeps its xmin. It is recreated when that is allowed.
// Otherwise, as during a DCS outage or a pause, it must still advance, or it retains all WAL.
func TestAbandonedSlotWithXmin(t *testing.T) {
	for name, c := range map[string]struct {
		keep, settled bool
		want          slotAction
	}{
		"normal operation":    {settled: true, want: slotRecreate},
		"DCS outage or pause": {settled: true, keep: true, want: slotAdvance},
		"no leader":           {want: slotAdvance},
	} {
		t.Run(name, func(t *testing.T) {
			v := slotView{
				DesiredSlots: postgres.DesiredSlots{Keep: c.keep, LeaderKnown: c.settled,
					Wanted: map[string]postgres.DesiredSlot{"b": {At: 200}}},
				existing: map[string]*slotRow{
					"b": {Slot: postgres.Slot{Name: "b", Type: "physical", RestartLSN: 100, HasXmin: true}}},
			}
			steps := v.steps()
			require.Len(t, steps, 1)
			require.Equal(t, c.want, steps[0].action)
		})
	}
}
