package sim_test

import (
	"testing"

	"github.com/pgregent/pgregent/internal/sim"
)

// TestRestoredStore restores the DCS from a backup, with agents that have not seen the newer state.
func TestRestoredStore(t *testing.T) {
	holds(t, count(t, 100, 5000), sim.Options{ReliableDCS: true, Only: true,
		Focus: []string{"restore-lease", "kill-agent", "stop", "kill"}})
}

// TestRestoredSnapshot restores all keys of the DCS, the sync key among them. No acknowledged commit is lost.
func TestRestoredSnapshot(t *testing.T) {
	for _, mode := range []string{"synchronous_mode=on", "synchronous_mode=quorum early=on"} {
		holds(t, count(t, 40, 2500), sim.Options{Synchronous: mode, ReliableDCS: true, Only: true,
			Focus: []string{"restore-dcs", "switchover", "kill-postgres"}})
	}
}
