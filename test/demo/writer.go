package main

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/test/internal/lab"
)

// writer inserts rows continuously and provides live statistics.
type writer struct{ *lab.Writer }

// startWriter starts writing to the current primary.
func (c *cluster) startWriter(ctx context.Context) error {
	var ports []int
	for _, n := range c.nodes {
		ports = append(ports, n.PGPort)
	}
	w, err := lab.StartWriter(ctx, lab.DialReadWrite("127.0.0.1", ports, "password="+c.conf.Password()), "demo",
		2*time.Millisecond, 4*time.Millisecond)
	if err == nil {
		c.writer = &writer{w}
	}
	return err
}

// longestOutage returns the longest period without an acknowledgement after since, including an ongoing one.
func (w *writer) longestOutage(since time.Time) time.Duration {
	acks := w.AckTimes()
	last, longest := since, time.Duration(0)
	for i := len(acks) - 1; i > 0 && acks[i].After(since); i-- {
		longest = max(longest, acks[i].Sub(acks[i-1]))
	}
	if n := len(acks); n > 0 {
		last = acks[n-1]
	}
	return max(longest, time.Since(last))
}

// writesPerSecond returns the number of writes acknowledged in the last second.
func (w *writer) writesPerSecond() int {
	acks := w.AckTimes()
	n := 0
	for i := len(acks) - 1; i >= 0 && time.Since(acks[i]) < time.Second; i-- {
		n++
	}
	return n
}
