package replication

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

func TestSlotsAhead(t *testing.T) {
	var ahead slotsAhead
	for i, step := range []struct {
		confirmed, end wal.LSN
		want           []string
	}{
		{10, 10, nil}, {21, 20, nil}, {31, 30, nil}, // A busy consumer confirms more while the server is observed.
		{90, 40, nil}, {90, 50, []string{"cdc"}}, {90, 90, nil},
	} {
		slots := []postgres.Slot{{Name: "cdc", Confirmed: step.confirmed}, {Name: "pg2", RestartLSN: 1}}
		require.Equal(t, step.want, ahead.observe(slots, step.end, time.Duration(i)*time.Minute), "step %d", i)
	}
}

func TestConsumerProgress(t *testing.T) {
	var progress consumerProgress
	for i, step := range []struct {
		confirmed, end wal.LSN
		want           time.Duration
	}{
		{10, 10, 0}, {10, 10, 0}, {10, 20, 0}, // Time without anything to confirm does not count.
		{10, 20, time.Minute}, {10, 30, 2 * time.Minute},
		{15, 40, 0}, // A consumer that lags still advances.
	} {
		slots := []postgres.Slot{{Name: "cdc", Confirmed: step.confirmed}, {Name: "pg2", RestartLSN: 1}}
		ages := progress.observe(slots, step.end, time.Duration(i)*time.Minute)
		require.Equal(t, step.want, ages["cdc"], "step %d", i)
		require.NotContains(t, ages, "pg2")
	}
}
