package events

import (
	"cmp"
	"slices"
	"time"
)

// Reconstruct reconstructs the leaderships and the outages between them, newest first, from the events of all members.
// Anything that no member observed is marked as presumed, as an upper bound, or as unknown. The events may be in any
// order and may contain duplicates. The argument now is the time of the report.
//
// The members' clocks may differ slightly. A failed member or a Patroni member contributes no events, so its part is
// inferred from the events of the others.
func Reconstruct(all []Event, now time.Time) (leaderships []Leadership, outages []Outage) {
	h := newHistory(all, now)
	terms := h.terms()
	for i, t := range terms {
		leaderships = append(leaderships, t.leadership())
		switch {
		case i+1 < len(terms):
			outages = append(outages, h.outage(t, &terms[i+1]))
		case !t.until.at.IsZero():
			outages = append(outages, h.outage(t, nil))
		}
	}
	for i := range outages {
		outages[i].Reason = terms[i].reason()
	}
	slices.Reverse(leaderships)
	slices.Reverse(outages)
	return leaderships, outages
}

// history holds the events of all members, sorted and deduplicated.
type history struct {
	events      []*Event
	now         time.Time
	leaderInfos []*Event // events that describe a previous leader
	gaps        []*Event // events that mark a gap in a member's log

	paused, dcsDown []Incident // cluster pauses and DCS outages
}

func newHistory(all []Event, now time.Time) *history {
	h := &history{events: make([]*Event, len(all)), now: now}
	for i := range all {
		h.events[i] = &all[i]
	}
	slices.SortStableFunc(h.events, func(a, b *Event) int {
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
			h.leaderInfos = append(h.leaderInfos, e)
		}
		if e.What == LogGap {
			h.gaps = append(h.gaps, e)
		}
	}
	h.paused, h.dcsDown = h.pauses(), h.dcsOutages()
	return h
}

// isDuplicate reports whether e already occurs in the sorted events before.
func isDuplicate(before []*Event, e *Event) bool {
	for _, o := range slices.Backward(before) {
		if !o.At.Equal(e.At) || o.Member != e.Member {
			return false
		}
		if o.What == e.What && o.Other == e.Other && o.Reason == e.Reason && o.Epoch == e.Epoch &&
			o.Timeline == e.Timeline {
			return true
		}
	}
	return false
}

// instant is a point in time that lies between after and at. The field at is zero if it has not occurred, and after is
// zero if no lower bound is known. The field imprecise is true if no member observed it.
type instant struct {
	after, at time.Time
	imprecise bool
}

// observationWindow is the largest uncertainty at which an instant counts as observed. A server is polled about once
// per second.
const observationWindow = 2500 * time.Millisecond

func (i instant) observed() bool {
	return !i.imprecise && (i.after.IsZero() || i.at.Sub(i.after) <= observationWindow)
}

// earliest returns the lower bound of the instant, or at if it was observed or has no lower bound.
func (i instant) earliest() time.Time {
	if i.after.IsZero() || i.observed() {
		return i.at
	}
	return i.after
}

func instantOf(e *Event) instant {
	return instant{after: e.Since, at: e.At, imprecise: e.Reason == ReasonLost}
}

// notBefore raises the lower bound to at if that is within the interval.
func (i *instant) notBefore(at time.Time) {
	if at.After(i.after) && !at.After(i.at) {
		i.after = at
	}
}

// of iterates over the events of the given kinds.
func (h *history) of(kinds ...string) func(yield func(*Event) bool) {
	return h.from(time.Time{}, kinds...)
}

// from iterates over the events of the given kinds, starting at the given time. Callers that run once per outage should
// stop early, because there may be a thousand outages.
func (h *history) from(at time.Time, kinds ...string) func(yield func(*Event) bool) {
	return func(yield func(*Event) bool) {
		i, _ := slices.BinarySearchFunc(h.events, at, func(e *Event, at time.Time) int { return e.At.Compare(at) })
		for ; i < len(h.events); i++ {
			if slices.Contains(kinds, h.events[i].What) && !yield(h.events[i]) {
				return
			}
		}
	}
}
