package incident

import (
	"cmp"
	"slices"
	"time"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/wire/eventlog"
	"github.com/pgregent/pgregent/postgres/wal"
)

// term is an interval during which one member was the primary. It began no later than from, and ended no earlier than until.
type term struct {
	member                string
	firstEpoch, lastEpoch uint64 // 0 for a Patroni member
	timeline              wal.Timeline
	from, until           time.Time     // until is zero if nothing shows that the term has ended
	startEvent, endEvent  *events.Event // the member's own events for the start and the end; nil if missing
}

// maxObservedUncertainty is the largest uncertainty at which the time of an event counts as observed. A server is polled
// about once per second.
const maxObservedUncertainty = 2500 * time.Millisecond

// wasObserved reports whether e exists and its member was watching the server when it happened.
func wasObserved(e *events.Event) bool {
	return e != nil && e.Reason != eventlog.ReasonLost && (e.Since.IsZero() || e.At.Sub(e.Since) <= maxObservedUncertainty)
}

// maxStopUncertainty is how long before its stop a server must have been seen for that time to count as the end of its term. A
// stop is dated by its request, and the server can exit up to two seconds later.
const maxStopUncertainty = 500 * time.Millisecond

func (t term) toLeadership() Leadership {
	endWasObserved := wasObserved(t.endEvent) && t.endEvent.At.Sub(t.until) <= maxStopUncertainty
	return Leadership{Member: t.member, Epoch: t.lastEpoch, Timeline: t.timeline, From: t.from, Until: t.until,
		ApproximateStart: !wasObserved(t.startEvent), PresumedEnd: !t.until.IsZero() && !endWasObserved}
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// includes reports whether the term includes the given epoch of member. A Patroni member has no epochs, so its terms are
// distinguished by timeline.
func (t term) includes(member string, epoch uint64, timeline wal.Timeline) bool {
	isSameTimeline := timeline == 0 || timeline == t.timeline
	return t.member == member && t.firstEpoch <= epoch && epoch <= t.lastEpoch && (epoch != 0 || isSameTimeline)
}

// recordedStop returns the event in which the member recorded why it stopped, or nil if there is none.
func (t term) recordedStop() *events.Event {
	if t.endEvent == nil || t.endEvent.Reason == eventlog.ReasonLost {
		return nil
	}
	return t.endEvent
}

// acquisition returns what the member recorded about its predecessor when it acquired the lease, or the zero value.
func (t term) acquisition() events.PreviousLeader {
	if t.startEvent == nil || t.startEvent.Last == nil {
		return events.PreviousLeader{}
	}
	return *t.startEvent.Last
}

// terms returns all terms of which there is a record, oldest first.
func (h *history) terms() (terms []term) {
	all := h.addFollowedTerms(h.selfReportedTerms())
	slices.SortStableFunc(all, func(a, b term) int { return cmp.Or(a.from.Compare(b.from), cmp.Compare(a.lastEpoch, b.lastEpoch)) })
	for _, t := range all {
		if len(terms) == 0 || !t.wasDeposedBy(terms[len(terms)-1]) {
			terms = append(terms, t)
		}
	}
	for i := range terms {
		t := &terms[i]
		if i == len(terms)-1 && t.endEvent == nil && !h.isLeaderlessAfter(*t) {
			break
		}
		limit := h.now
		if i+1 < len(terms) {
			limit = terms[i+1].from
		}
		if t.until = h.lastKnownWritable(*t, limit); t.until.IsZero() {
			// Another member can notice a term when it is already over, so only the previous term bounds its end.
			t.until = t.from
			if i > 0 {
				t.until = terms[i-1].until
			}
		}
	}
	return terms
}

// maxDeposedTime is longer than the lease of a replaced leader lasts. An earlier epoch after that time belongs to a DCS that has
// lost its state.
const maxDeposedTime = 2 * time.Minute

// wasDeposedBy reports whether t was recorded only after successor had replaced its member.
func (t term) wasDeposedBy(successor term) bool {
	isEarlierEpoch := t.lastEpoch != 0 && t.lastEpoch < successor.firstEpoch
	return isEarlierEpoch && t.member != successor.member && t.from.Sub(successor.from) < maxDeposedTime
}

// selfReportedTerms returns the terms that their own members recorded.
func (h *history) selfReportedTerms() (terms []term) {
	open := map[string]int{} // index of the member's term that has no end yet
	for e := range h.eventsOfKind(events.BecamePrimary, eventlog.ContinuedPrimary, events.StoppedWrites) {
		i, isOpen := open[e.Member]
		// If the epoch differs, the events that ended the open term and began another may have been lost.
		isSameTerm := isOpen && (terms[i].lastEpoch == e.Epoch || e.Kind == eventlog.ContinuedPrimary &&
			h.findLogGap(e.Member, terms[i].from, e.At) == nil)
		t := term{member: e.Member, firstEpoch: e.Epoch, lastEpoch: e.Epoch, timeline: e.Timeline, from: e.At}
		switch {
		case e.Kind == events.StoppedWrites:
			delete(open, e.Member)
			// An agent records a stop again if its predecessor has saved the event, but not the state that goes with it.
			isRepeated := e.Reason == eventlog.ReasonLost && slices.ContainsFunc(terms, func(t term) bool {
				return t.includes(e.Member, e.Epoch, 0) && t.endEvent != nil && !t.endEvent.At.Before(e.Since)
			})
			if isSameTerm {
				terms[i].endEvent = e
			} else if !e.Since.IsZero() && !isRepeated {
				t.from, t.endEvent = e.Since, e
				terms = append(terms, t)
			}
		case isSameTerm && e.Reason == "": // The agent has found the server running.
			terms[i].lastEpoch = e.Epoch
		default:
			if e.Reason != "" {
				t.startEvent = e
			}
			open[e.Member] = len(terms)
			terms = append(terms, t)
		}
	}
	return terms
}

// addFollowedTerms adds the terms that only replicas recorded, because their leaders are down, run Patroni or lost events.
func (h *history) addFollowedTerms(terms []term) []term {
	for e := range h.eventsOfKind(events.Follows) {
		// The time of the promotion belongs to the leader's first term on that timeline.
		seen := e.At
		if !e.Began.IsZero() && !slices.ContainsFunc(terms, func(t term) bool {
			return t.member == e.Other && t.timeline == e.Timeline && t.firstEpoch < e.Epoch
		}) {
			seen = e.Began
		}
		i := slices.IndexFunc(terms, func(t term) bool { return t.explains(e, seen) })
		switch {
		case i < 0:
			terms = append(terms, term{member: e.Other, firstEpoch: e.Epoch, lastEpoch: e.Epoch, timeline: e.Timeline, from: seen})
		case terms[i].startEvent == nil && seen.Before(terms[i].from):
			terms[i].from = seen
		}
	}
	return terms
}

// explains reports whether t is the term in which the Follows event e shows that its leader was the primary by the time seen.
func (t term) explains(e *events.Event, seen time.Time) bool {
	// An epoch has several terms if the server was restarted, or was promoted again after a crash.
	beganLater := t.startEvent != nil && t.startEvent.Reason == string(policy.ReasonRestarting) && t.startEvent.Since.After(seen)
	endedEarlier := t.endEvent != nil && t.endEvent.At.Before(e.At) && t.timeline != 0 && t.timeline < e.Timeline
	return t.includes(e.Other, e.Epoch, e.Timeline) && !beganLater && !endedEarlier
}

// lastKnownWritable returns the latest time before limit at which the term is known not to have ended, or zero if there is none.
func (h *history) lastKnownWritable(t term, limit time.Time) (at time.Time) {
	if t.startEvent != nil {
		at = cmp.Or(t.startEvent.Since, t.startEvent.At)
	}
	if e := t.endEvent; e != nil && !e.Since.Equal(t.from) {
		at = later(at, e.Since)
	}
	if e := t.endEvent; e != nil && e.At.Before(limit) {
		limit = e.At
	}
	// Patroni's member key has no time. If several members saw the same version of it, the earliest observation counts.
	version, versionSeen := uint64(0), time.Time{}
	for _, e := range h.previousLeaderEvents {
		switch l := e.Last; {
		case !t.includes(l.Member, l.Epoch, l.Timeline) || !e.At.After(t.from) || l.LastSeen.After(limit):
		case e.Kind == events.Started && l.Epoch == 0: // That run of the agent was not the leader.
		case l.Version == 0:
			at = later(at, l.LastSeen)
		case l.Version > version, l.Version == version && l.LastSeen.Before(versionSeen):
			version, versionSeen = l.Version, l.LastSeen
		}
	}
	return later(at, versionSeen)
}

// isLeaderlessAfter reports whether another member found the cluster without a leader after t, and none has followed t since.
func (h *history) isLeaderlessAfter(t term) (isLeaderless bool) {
	for e := range h.eventsSince(t.from, events.NoLeader, events.Follows) {
		if t.includes(e.Other, e.Epoch, 0) {
			isLeaderless = e.Kind == events.NoLeader
		}
	}
	return isLeaderless
}
