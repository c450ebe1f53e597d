package journal

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The monotonic clock runs 10% too fast, and the agent is stalled for 40 s.
func TestDateAcrossStallOnDriftingClock(t *testing.T) {
	h := clockHistory{}.with(11*time.Second, time.Unix(10, 0)).with(55*time.Second, time.Unix(50, 0))
	for at, want := range map[time.Duration]int64{10 * time.Second: 9, 11 * time.Second: 10, 22 * time.Second: 20, 56 * time.Second: 51} {
		require.WithinDuration(t, time.Unix(want, 0), h.dateOf(at), time.Millisecond)
	}
}
