package agent

import "time"

// counters holds the loop's values for /metrics. rest.Metrics lists the names.
type counters map[string]float64

// timed counts an operation, its duration and whether it failed.
func (c counters) timed(count, seconds, failures string, took time.Duration, err error) {
	c[count]++
	c[seconds] += took.Seconds()
	if err != nil {
		c[failures]++
	}
}
