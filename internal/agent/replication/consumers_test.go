package replication

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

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
