package replication

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

func TestRetainedWALLimit(t *testing.T) {
	var a automaticParameters
	limit := func(retainedGB, freeGB uint64) string {
		return a.update(postgres.Status{Responding: true, Role: postgres.RolePrimary, MaxWALSize: 2 << 30,
			Current: wal.LSN(1 + retainedGB<<30), Slots: []postgres.Slot{{RestartLSN: 1}, {WALStatus: "lost"}},
			Disks: []postgres.Disk{{Name: "data", Free: 1 << 40}, {Name: "wal", Free: freeGB << 30}}}, time.Hour)["max_slot_wal_keep_size"]
	}
	require.NotContains(t, a.update(postgres.Status{}, time.Hour), "max_slot_wal_keep_size")
	require.Equal(t, "40960MB", limit(0, 43))
	require.Equal(t, "40960MB", limit(41, 2), "a slot that falls behind does not move the limit")
	require.Equal(t, "40960MB", a.update(postgres.Status{}, time.Hour)["max_slot_wal_keep_size"], "the server is down")
	require.Equal(t, "40960MB", limit(0, 38), "no slot is near the limit")
	require.Equal(t, "35840MB", limit(15, 23), "a slot approaches the limit")
	require.Equal(t, "10240MB", limit(0, 13), "the data has grown")
	require.Equal(t, "2048MB", limit(0, 1), "slots are not the cause of a full disk")
}

func TestFeedbackOfLaggingStandbys(t *testing.T) {
	var a automaticParameters
	st := postgres.Status{Responding: true, Role: postgres.RoleReplica, Received: 100, Replayed: 100}
	feedbackAfter := func(d time.Duration) string {
		st.At += d
		return a.update(st, time.Hour)["hot_standby_feedback"]
	}
	require.Equal(t, "on", feedbackAfter(0))
	require.Equal(t, "on", feedbackAfter(2*time.Hour), "the primary is idle")
	st.Received = 200
	require.Equal(t, "on", feedbackAfter(time.Minute))
	require.Equal(t, "off", feedbackAfter(time.Hour), "replay is stalled")
	st.Replayed = 150
	require.Equal(t, "on", feedbackAfter(time.Second))
	st.ApplyDelay = time.Minute
	require.Equal(t, "off", feedbackAfter(time.Second))
	st = postgres.Status{}
	require.Equal(t, "off", feedbackAfter(time.Second), "the delayed standby restarts")
}
