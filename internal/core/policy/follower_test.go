package policy

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/wal"
)

// A replica is restarted only for a timeline that the leader has skipped, because only that history file is then replaced.
func TestRestartForSkippedTimeline(t *testing.T) {
	var v View
	v.Timeline.Branch.History = wal.History{Tip: 4, Switches: []wal.Switch{{Timeline: 1, LSN: 10}, {Timeline: 2, LSN: 20}}}
	for known, want := range map[wal.Timeline]Action{2: Follow{Member: "a"}, 3: Stop{}, 4: Follow{Member: "a"}, 5: Follow{Member: "a"}} {
		v.Server.LaterTimelines = []wal.Timeline{known}
		require.Equal(t, []Action{want}, followOrRestart(v, Decision{}, "a").Actions, "timeline %d", known)
	}
}
