package forecast

import (
	"slices"
	"time"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/diagnose/incident"
)

// maxTimelineEvents is how many of the newest events a history uses. A thousand outages take less than 100 ms.
const maxTimelineEvents = 15_000

// History is the past of a cluster, reconstructed from the members' events.
type History struct {
	Leaderships []incident.Leadership
	Outages     []incident.Outage
	Incidents   []incident.Incident
}

// NewHistory builds a history from events in any order. It sorts all in place.
func NewHistory(all []events.Event, now time.Time) History {
	slices.SortStableFunc(all, func(a, b events.Event) int { return a.At.Compare(b.At) })
	cut := max(0, len(all)-maxTimelineEvents)
	leaderships, outages := incident.Reconstruct(all[cut:], now)
	if cut > 0 && len(outages) > 1 { // The oldest entries may depend on events that were cut off.
		leaderships, outages = leaderships[:len(leaderships)-1], outages[:len(outages)-1]
	}
	return History{Leaderships: append([]incident.Leadership{}, leaderships...),
		Outages: append([]incident.Outage{}, outages...), Incidents: incident.Find(all, now)}
}

// LeaderSince returns since when and why a member has been the leader, ignoring restarts. The time is zero if it is
// unknown.
func (h History) LeaderSince(leader string) (since time.Time, why string) {
	for i, l := range h.Leaderships {
		if l.Member != leader || i == 0 && !l.Until.IsZero() {
			break
		}
		since = l.From
	}
	for _, o := range h.Outages {
		if o.To == leader && o.Ended.Equal(since) {
			why = o.Why
		}
	}
	return since, why
}
