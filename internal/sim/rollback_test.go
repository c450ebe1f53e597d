package sim_test

import (
	"testing"

	"github.com/pgregent/pgregent/internal/sim"
)

// TestRollback rolls back the disk of one member at a time, alone and among other faults. No acknowledged commit is
// lost in the synchronous modes, and no standby receives foreign WAL in any mode (I10, I11, I22).
func TestRollback(t *testing.T) {
	seeds := count(t, 10, 1000)
	for _, mode := range []string{
		"synchronous_mode=on",
		"synchronous_mode=quorum early=on",
		"synchronous_mode=on synchronous_mode_strict=true",
		"synchronous_mode=quorum synchronous_mode_strict=true",
		"synchronous_mode=off",
	} {
		t.Run(mode, func(t *testing.T) {
			o := sim.Options{Synchronous: mode, Only: true, ReliableDCS: true, NoFailsafe: true, Focus: []string{"roll-back"}}
			holds(t, seeds, o)
			o.Focus = []string{"roll-back", "kill-postgres", "kill-agent", "cut-pair", "slow-wal", "switchover", "stop"}
			holds(t, seeds, o)
		})
	}
}
