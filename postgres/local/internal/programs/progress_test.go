package programs

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
)

// The estimate follows from the rate of the copy, without the wait that precedes it.
func TestProgressEstimate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got postgres.Progress
		parse := NewProgressParser(func(p postgres.Progress) { got = p })
		parse("waiting for checkpoint")
		time.Sleep(time.Minute) //nolint:forbidigo // advances the fake clock
		parse("100/1000 kB (10%), 0/1 tablespace")
		require.Equal(t, postgres.Progress{DoneBytes: 100 << 10, TotalBytes: 1000 << 10}, got)
		time.Sleep(2 * time.Second) //nolint:forbidigo // advances the fake clock
		parse("300/1000 kB (30%), 0/1 tablespace")
		require.Equal(t, 7*time.Second, time.Until(got.EstimatedEnd))
	})
}

// The first lines of a copy say little about its rate.
func TestNoEarlyEstimate(t *testing.T) {
	for line, after := range map[string]time.Duration{"4/1040 kB": 5 * time.Second, "100/1040 kB": time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			var got postgres.Progress
			parse := NewProgressParser(func(p postgres.Progress) { got = p })
			parse("0/1040 kB")
			time.Sleep(after) //nolint:forbidigo // advances the fake clock
			parse(line)
			require.Zero(t, got.EstimatedEnd, line)
		})
	}
}
