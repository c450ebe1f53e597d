package incident_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/diagnose/incident"
	"github.com/pgregent/pgregent/internal/wire/eventlog"
	"github.com/pgregent/pgregent/postgres/wal"
)

// eventsFor returns the events of three members for the given number of consecutive leaders.
func eventsFor(leaders int) (all []events.Event) {
	names := []string{"a", "b", "c"}
	for i := range leaders {
		epoch, on := uint64(i+1), wal.Timeline(i+1)
		now, last, next := at(float64(i)*3600), names[(i+2)%3], names[i%3]
		emit := func(e events.Event, after time.Duration) {
			e.At = now.Add(after)
			all = append(all, e)
		}
		emit(events.Event{Member: last, Kind: events.StoppedWrites, Epoch: epoch - 1, Planned: true, Reason: "switchover"},
			-time.Second)
		for k := range 8 {
			emit(events.Event{Member: names[k%3], Kind: eventlog.Decided, Reason: "no-leader", Detail: fmt.Sprint(k)},
				time.Duration(k-8)*time.Millisecond)
		}
		emit(events.Event{Member: next, Kind: events.BecamePrimary, Epoch: epoch, Timeline: on, Detail: "this node is the best",
			Last: &events.PreviousLeader{Member: last, Epoch: epoch - 1, LastSeen: now.Add(-time.Second), Released: true,
				Complete: true}}, 0)
		for _, name := range names {
			if name != next {
				emit(events.Event{Member: name, Kind: events.Follows, Other: next, Epoch: epoch, Timeline: on,
					Began: now, Divergence: &events.Divergence{}}, 2*time.Second)
			}
		}
	}
	return all
}

// BenchmarkAccount builds a report of a thousand outages, which is more than a node retains.
func BenchmarkAccount(b *testing.B) {
	all := eventsFor(1000)
	for b.Loop() {
		if _, outages := incident.Reconstruct(all, at(1e7)); len(outages) < 999 {
			b.Fatal(len(outages))
		}
	}
}
