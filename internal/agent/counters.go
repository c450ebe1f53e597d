package agent

import "time"

// counters are what /metrics shows of the loop. rest.Metrics has every name.
type counters map[string]float64

// timed counts something that took its time.
func (c counters) timed(count, seconds, failures string, took time.Duration, err error) {
	c[count]++
	c[seconds] += took.Seconds()
	if err != nil {
		c[failures]++
	}
}
