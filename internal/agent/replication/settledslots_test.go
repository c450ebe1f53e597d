package replication

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/agent/pgserver"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// TestSettledSlots checks that the periodic SyncSlots is skipped only if it cannot have any effect.
func TestSettledSlots(t *testing.T) {
	wanted := func(at wal.LSN) postgres.DesiredSlots {
		return postgres.DesiredSlots{Wanted: map[string]postgres.DesiredSlot{"b": {At: at}}}
	}
	slot := func(name, kind string, at wal.LSN) []postgres.Slot {
		return []postgres.Slot{{Name: name, Type: kind, RestartLSN: at}}
	}
	active := func(at wal.LSN) []postgres.Slot {
		return []postgres.Slot{{Name: "b", Type: "physical", Active: true, RestartLSN: at}}
	}
	b := slot("b", "physical", 5)
	for name, c := range map[string]struct {
		before, now []postgres.Slot
		wantedAt    wal.LSN
		failures    int
		settled     bool
	}{
		"nothing has changed":        {b, b, 5, 0, true},
		"the member has advanced":    {b, b, 6, 0, false},
		"its consumer has advanced":  {active(4), active(5), 5, 0, true},
		"its consumer has left":      {active(5), b, 5, 0, false},
		"the last call failed":       {b, b, 5, 1, false},
		"the last call had effect":   {slot("b", "physical", 4), b, 5, 0, false},
		"the slot waits for replay":  {slot("b", "physical", 4), slot("b", "physical", 4), 5, 0, false},
		"the slot is missing":        {nil, nil, 5, 0, false},
		"a slot waits to be dropped": {slot("x", "physical", 5), slot("x", "physical", 5), 5, 0, false},
		"the slot is logical":        {slot("b", "logical", 5), slot("b", "logical", 5), 5, 0, false},
	} {
		s := &Slots{Env: pgserver.Env{Server: &pgserver.Server{Status: postgres.Status{Slots: c.now}}},
			lastObserved: c.before, lastDesired: wanted(5), failures: c.failures}
		require.Equal(t, c.settled, s.slotsAreUpToDate(wanted(c.wantedAt)), name)
	}
}
