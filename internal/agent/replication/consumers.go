package replication

import (
	"time"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// consumerBacklog records since when a logical slot has been behind the primary at the same confirmed position.
type consumerBacklog struct {
	confirmed wal.LSN
	since     time.Duration
}

// consumerProgress holds the backlogs of the logical slots, by name. A single observation cannot show that a consumer is
// stalled: consumers confirm only at intervals, and one that polls with SQL is rarely connected.
type consumerProgress map[string]consumerBacklog

// observe records the slots of a primary whose WAL ends at end, and returns the age of each backlog.
func (p *consumerProgress) observe(slots []postgres.Slot, end wal.LSN, now time.Duration) (ages map[string]time.Duration) {
	var next consumerProgress
	for _, slot := range slots {
		if slot.Confirmed == 0 || slot.Confirmed >= end { // A physical slot has no confirmed position.
			continue
		}
		backlog := (*p)[slot.Name]
		if backlog.confirmed != slot.Confirmed {
			backlog = consumerBacklog{confirmed: slot.Confirmed, since: now}
		}
		if next == nil {
			next = consumerProgress{}
			ages = map[string]time.Duration{}
		}
		next[slot.Name] = backlog
		ages[slot.Name] = now - backlog.since
	}
	*p = next
	return ages
}

// UpdateConsumerBacklogAges returns, for each logical slot of a primary that has unconfirmed WAL, how long its consumer
// has confirmed nothing. Call it in every HA cycle.
func (s *Slots) UpdateConsumerBacklogAges() map[string]time.Duration {
	if !s.server.Responding || s.server.Role != postgres.RolePrimary {
		s.consumers = nil
		return nil
	}
	return s.consumers.observe(s.server.Slots, s.server.Position().LSN, s.host.Now()-s.server.StatusAge())
}
