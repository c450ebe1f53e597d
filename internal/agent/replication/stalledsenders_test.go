package replication

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

func TestSenderProgress(t *testing.T) {
	var progress senderProgress
	var now time.Duration
	stalled := func(pid int, flushed, current wal.LSN) bool {
		now += senderStalledAfter
		progress = progress.afterObservation(postgres.Status{At: now, Current: current,
			Walsenders: []postgres.Walsender{{PID: pid, Written: flushed, Flushed: flushed}}})
		return progress[senderID{pid: pid}].stalled
	}
	require.False(t, stalled(1, 10, 10))
	require.False(t, stalled(1, 10, 10), "the primary is idle")
	require.False(t, stalled(1, 10, 20), "idle time does not count")
	require.True(t, stalled(1, 10, 20))
	require.False(t, stalled(1, 15, 30), "the standby lags but advances")
	require.True(t, stalled(1, 15, 30))
	require.False(t, stalled(2, 15, 30), "the standby has reconnected")
}
