package simcluster

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// runWithTolerance changes leader_silence_tolerance in a running cluster that a leads, and then runs the commands. It does
// so with and without the stream of heartbeats.
func runWithTolerance(t *testing.T, tolerance, commands string, check func(*World)) {
	t.Helper()
	for _, streams := range []bool{false, true} {
		play := NewScenario(Options{HeartbeatStream: streams}, true)
		situation{}.do(t, play, "cluster a b c synchronous_mode=quorum early=on;run 5s;"+
			"set leader_silence_tolerance="+tolerance+";run 20s;"+commands)
		check(play.World())
		require.Empty(t, play.World().Violations())
		play.World().Close()
	}
}

func TestFailoverTimeFollowsTolerance(t *testing.T) {
	for _, tolerance := range []time.Duration{100 * time.Millisecond, 600 * time.Millisecond, 3 * time.Second} {
		runWithTolerance(t, tolerance.String(), "cut a", func(w *World) {
			failedAt := w.now
			require.True(t, w.RunUntil(time.Minute, func() bool { return w.Node("b").Writable() || w.Node("c").Writable() }))
			require.Greater(t, w.now-failedAt, tolerance*2/3)
			require.Less(t, w.now-failedAt, tolerance+400*time.Millisecond)
		})
	}
}

func TestToleratedStallIsReported(t *testing.T) {
	runWithTolerance(t, "2s", "freeze-node a 1200ms;run 5s", func(w *World) {
		require.True(t, w.Node("a").Writable())
		silence := w.Node("b").peerStatus().Pgregent.LongestLeaderSilence
		require.GreaterOrEqual(t, silence, 1.2)
		require.Less(t, silence, 2.0)
	})
}

// A standby knows nothing about the leader for the time in which it was itself stalled.
func TestStalledStandbysKeepTheLeader(t *testing.T) {
	runWithTolerance(t, "200ms", "freeze-node b 2s;freeze-node c 2s;run 5s", func(w *World) {
		require.True(t, w.Node("a").Writable())
		require.Less(t, w.Node("b").peerStatus().Pgregent.LongestLeaderSilence, 0.2)
	})
}
