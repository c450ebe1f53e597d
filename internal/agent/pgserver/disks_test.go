package pgserver

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
)

// A slot that retains almost no WAL is not the cause of a full disk, and dropping it would not help.
func TestSlotIsBlamedOnlyForSubstantialWAL(t *testing.T) {
	full := postgres.Disk{Path: "/data", Need: 32 << 20}
	var s Server
	s.Role = postgres.RolePrimary
	s.Current = 1 << 30

	s.Slots = []postgres.Slot{{Name: "pg2", RestartLSN: s.Current - 4096}}
	require.Empty(t, s.describeSlotsFillingDisk(full))

	s.Slots[0].RestartLSN = s.Current - 512<<20
	require.Contains(t, s.describeSlotsFillingDisk(full), "pg2")
}
