package component

import "time"

// Counters holds the loop's values for /metrics. rest.Metrics lists the names.
type Counters map[string]float64

// RecordOperation counts an operation, its duration and whether it failed.
func (c Counters) RecordOperation(count, seconds, failures string, took time.Duration, err error) {
	c[count]++
	c[seconds] += took.Seconds()
	if err != nil {
		c[failures]++
	}
}
