package incident

import (
	"cmp"
	"slices"
	"time"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/wire/eventlog"
)

// Reconstruct reconstructs the leaderships and the outages between them, newest first, from the events of all members.
// Anything that no member observed is marked as presumed, as an upper bound, or as unknown. The events may be in any
// order and may contain duplicates. The argument now is the time of the report.
//
// The members' clocks may differ slightly. A failed member or a Patroni member contributes no events, so its part is
// inferred from the events of the others.
func Reconstruct(all []events.Event, now time.Time) (leaderships []Leadership, outages []Outage) {
	h := newHistory(all, now)
	terms := h.terms()
	for i, t := range terms {
		leaderships = append(leaderships, t.toLeadership())
		switch {
		case i+1 < len(terms):
			outages = append(outages, h.outageBetween(t, &terms[i+1]))
		case !t.until.at.IsZero():
			outages = append(outages, h.outageBetween(t, nil))
		}
	}
	slices.Reverse(leaderships)
	slices.Reverse(outages)
	return leaderships, outages
}

// history holds the events of all members, sorted and deduplicated.
type history struct {
	events               []*events.Event
	now                  time.Time
	previousLeaderEvents []*events.Event // events that describe a previous leader
	logGaps              []*events.Event // events that mark a gap in a member's log

	pauseIncidents, dcsIncidents []Incident // cluster pauses and DCS outages
}

func newHistory(all []events.Event, now time.Time) *history {
	h := &history{events: make([]*events.Event, len(all)), now: now}
	for i := range all {
		h.events[i] = &all[i]
	}
	slices.SortStableFunc(h.events, func(a, b *events.Event) int {
		return cmp.Or(a.At.Compare(b.At), cmp.Compare(a.Member, b.Member))
	})
	once := h.events[:0]
	for _, e := range h.events {
		if !isDuplicate(once, e) {
			once = append(once, e)
		}
	}
	h.events = once
	for _, e := range h.events {
		if e.Last != nil && e.Last.Member != "" {
			h.previousLeaderEvents = append(h.previousLeaderEvents, e)
		}
		if e.Kind == events.LogGap {
			h.logGaps = append(h.logGaps, e)
		}
	}
	h.pauseIncidents, h.dcsIncidents = h.findPauses(), h.findDCSOutages()
	return h
}

// isDuplicate reports whether e already occurs in the sorted events before.
func isDuplicate(before []*events.Event, e *events.Event) bool {
	for _, o := range slices.Backward(before) {
		if !o.At.Equal(e.At) || o.Member != e.Member {
			return false
		}
		if o.Kind == e.Kind && o.Other == e.Other && o.Reason == e.Reason && o.Epoch == e.Epoch &&
			o.Timeline == e.Timeline {
			return true
		}
	}
	return false
}

// uncertainTime is a point in time that lies between lowerBound and at. The field at is zero if it has not occurred,
// and lowerBound is zero if none is known. The field imprecise is true if no member observed it.
type uncertainTime struct {
	lowerBound, at time.Time
	imprecise      bool
}

// maxObservedUncertainty is the largest uncertainty at which an instant counts as observed. A server is polled about
// once per second.
const maxObservedUncertainty = 2500 * time.Millisecond

func (i uncertainTime) isPrecise() bool {
	return !i.imprecise && (i.lowerBound.IsZero() || i.at.Sub(i.lowerBound) <= maxObservedUncertainty)
}

// earliest returns the lower bound of the instant, or at if it was observed or has no lower bound.
func (i uncertainTime) earliest() time.Time {
	if i.lowerBound.IsZero() || i.isPrecise() {
		return i.at
	}
	return i.lowerBound
}

func uncertainTimeOf(e *events.Event) uncertainTime {
	return uncertainTime{lowerBound: e.Since, at: e.At, imprecise: e.Reason == eventlog.ReasonLost}
}

// raiseLowerBound raises the lower bound to at if that is within the interval.
func (i *uncertainTime) raiseLowerBound(at time.Time) {
	if at.After(i.lowerBound) && !at.After(i.at) {
		i.lowerBound = at
	}
}

// eventsOfKind iterates over the events of the given kinds.
func (h *history) eventsOfKind(kinds ...string) func(yield func(*events.Event) bool) {
	return h.eventsSince(time.Time{}, kinds...)
}

// eventsSince iterates over the events of the given kinds, starting at the given time. Callers that run once per outage
// should stop early, because there may be a thousand outages.
func (h *history) eventsSince(at time.Time, kinds ...string) func(yield func(*events.Event) bool) {
	return func(yield func(*events.Event) bool) {
		i, _ := slices.BinarySearchFunc(h.events, at, func(e *events.Event, at time.Time) int { return e.At.Compare(at) })
		for ; i < len(h.events); i++ {
			if slices.Contains(kinds, h.events[i].Kind) && !yield(h.events[i]) {
				return
			}
		}
	}
}
