package journal

import (
	"slices"
	"time"
)

// clockReading is a simultaneous reading of the monotonic clock and the wall clock.
type clockReading struct {
	now  time.Duration
	date time.Time
}

// clockHistory holds the readings of the latest HA cycles, oldest first.
type clockHistory []clockReading

const maxClockReadings = 128

// with returns the history with a new reading.
func (h clockHistory) with(now time.Duration, date time.Time) clockHistory {
	return append(h[max(0, len(h)+1-maxClockReadings):], clockReading{now, date.Round(0)})
}

// dateOf converts a time on the monotonic clock. The clocks can differ in rate, so counting back from the present would misdate
// what happened before a stall of the agent. It interpolates between the readings around at instead.
func (h clockHistory) dateOf(at time.Duration) time.Time {
	i := slices.IndexFunc(h, func(r clockReading) bool { return r.now >= at })
	if i < 0 {
		i = len(h) - 1
	}
	next := h[i]
	date := next.date.Add(at - next.now)
	if i > 0 && at < next.now {
		previous := h[i-1]
		drift := next.date.Sub(previous.date) - (next.now - previous.now)
		date = date.Add(-time.Duration(float64(drift) * float64(next.now-at) / float64(next.now-previous.now)))
	}
	return date
}
