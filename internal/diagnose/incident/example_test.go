package incident_test

import (
	"fmt"
	"time"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/diagnose/incident"
)

// This example merges the events of two members into the history of a switchover.
func Example() {
	start := time.Date(2026, time.March, 1, 12, 0, 0, 0, time.UTC)
	all := []events.Event{
		{At: start, Member: "pg1", Kind: events.BecamePrimary, Epoch: 1, Timeline: 1},
		{At: start.Add(time.Hour), Member: "pg1", Kind: events.StoppedWrites, Epoch: 1, Planned: true},
		{At: start.Add(time.Hour + time.Second), Member: "pg2", Kind: events.BecamePrimary, Epoch: 2, Timeline: 2},
	}
	leaderships, _ := incident.Reconstruct(all, start.Add(2*time.Hour))
	for _, l := range leaderships {
		fmt.Println(l.Member, "became the primary at", l.From.Format(time.TimeOnly))
	}
	// Output:
	// pg2 became the primary at 13:00:01
	// pg1 became the primary at 12:00:00
}
