package incident

import (
	"cmp"
	"slices"
	"time"

	"github.com/pgregent/pgregent/ha/events"
)

// Reconstruct returns the leaderships and the outages between them, newest first, from the events of all members. The events
// may be in any order and may contain duplicates. The argument now is the time of the report.
//
// Each time is that of the member that recorded it, so the bounds are only as accurate as the members' clocks.
func Reconstruct(all []events.Event, now time.Time) (leaderships []Leadership, outages []Outage) {
	h := newHistory(all, now)
	terms := h.terms()
	for i, t := range terms {
		leaderships = append(leaderships, t.toLeadership())
		switch {
		case i+1 < len(terms):
			outages = append(outages, h.outageBetween(t, terms[i+1]))
		case !t.until.IsZero():
			outages = append(outages, h.outageAfter(t))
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
