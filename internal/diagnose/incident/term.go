package incident

import (
	"cmp"
	"slices"
	"time"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/wire/eventlog"
	"github.com/pgregent/pgregent/postgres/wal"
)

// term is an interval during which one member accepted writes.
type term struct {
	member                string
	firstEpoch, lastEpoch uint64 // first and last epoch; 0 if unknown
	timeline              wal.Timeline
	from, until           uncertainTime
	startEvent, endEvent  *events.Event // the member's own events for the start and the end; nil if missing
	mayIncludePatroni     bool          // the cluster may have had Patroni members; see markPatroniTerms
}

func (t term) toLeadership() Leadership {
	l := Leadership{Member: t.member, Epoch: t.lastEpoch, Timeline: t.timeline, From: t.from.at, Until: t.until.earliest(),
		ApproximateStart: !t.from.isPrecise()}
	if !l.Until.IsZero() && l.Until.Before(l.From) { // neither the start nor the end was observed
		l.From = l.Until
	}
	l.PresumedEnd = !l.Until.IsZero() && !t.until.isPrecise()
	return l
}

// hasEpoch reports whether the term includes the given epoch of member.
func (t term) hasEpoch(member string, epoch uint64) bool {
	return t.member == member && t.firstEpoch <= epoch && epoch <= t.lastEpoch
}

// matches reports whether t is the term that l describes.
func (t term) matches(l events.PreviousLeader) bool {
	return t.hasEpoch(l.Member, l.Epoch) && (t.lastEpoch != 0 || l.Timeline == 0 || l.Timeline == t.timeline)
}

// endReason returns the reason code for the end of the term, or "" if it is unknown.
func (t term) endReason() string {
	if t.endEvent == nil {
		return ""
	}
	return t.endEvent.Reason
}

// terms returns all known terms, oldest first.
func (h *history) terms() []term {
	terms, ends := h.selfReportedTerms()
	others := h.inferredTerms(terms)
	for _, e := range ends {
		if i := slices.IndexFunc(others, func(t term) bool { return t.hasEpoch(e.Member, e.Epoch) }); i >= 0 {
			others[i].until, others[i].endEvent = uncertainTimeOf(e), e
			continue
		}
		known := func(t term) bool { return t.hasEpoch(e.Member, e.Epoch) }
		if !e.Since.IsZero() && !slices.ContainsFunc(terms, known) { // only the term's end was recorded
			others = append(others, term{member: e.Member, firstEpoch: e.Epoch, lastEpoch: e.Epoch, endEvent: e, until: uncertainTimeOf(e),
				from: uncertainTime{at: e.Since, imprecise: true}})
		}
	}
	terms = append(terms, others...)
	slices.SortStableFunc(terms, func(a, b term) int {
		return cmp.Or(a.from.at.Compare(b.from.at), cmp.Compare(a.lastEpoch, b.lastEpoch))
	})
	terms = slices.DeleteFunc(terms, func(t term) bool { return isStartOfDeposedLeader(t, terms) })
	for i := 1; i < len(terms); i++ {
		// A member can notice its own start after a successor has taken over. The epochs then give the order.
		t, successor := &terms[i], &terms[i-1]
		mayHaveBegunFirst := !t.from.lowerBound.IsZero() && t.from.lowerBound.Before(successor.from.at)
		if mayHaveBegunFirst && t.lastEpoch != 0 && t.lastEpoch < successor.firstEpoch {
			t.from.at, t.from.imprecise = successor.from.at, true
			*t, *successor = *successor, *t
		}
	}
	markPatroniTerms(terms)
	for i := range terms {
		var next *term
		if i+1 < len(terms) {
			next = &terms[i+1]
		}
		h.resolveTermEnd(&terms[i], next)
	}
	return terms
}

// markPatroniTerms marks the terms during which the cluster may have had Patroni members: one was the leader, or was
// present when the lease was acquired, within an hour of the term's start.
func markPatroniTerms(terms []term) {
	near := func(i int, at *time.Time, found *bool) {
		t := &terms[i]
		if t.startEvent != nil && t.startEvent.Last != nil {
			*found = t.startEvent.Last.Patroni
		}
		if *found = *found || t.lastEpoch == 0; *found {
			*at = t.from.at
		}
		t.mayIncludePatroni = t.mayIncludePatroni || *found || !at.IsZero() && t.from.at.Sub(*at).Abs() < time.Hour
	}
	for at, found, i := (time.Time{}), false, 0; i < len(terms); i++ {
		near(i, &at, &found)
	}
	for at, found, i := (time.Time{}), false, len(terms)-1; i >= 0; i-- {
		near(i, &at, &found)
		found = false // A Patroni member that was present later need not have been present earlier.
	}
}

// isStartOfDeposedLeader reports whether t is only the start of a server whose agent did not know yet that another
// member had replaced it. Such a server has no standbys, so no commit completed on it.
func isStartOfDeposedLeader(t term, all []term) bool {
	if t.startEvent == nil {
		return false
	}
	began := t.from.earliest()
	if t.startEvent.Reason == reasonRestarting {
		began = t.from.at
	}
	return slices.ContainsFunc(all, func(other term) bool {
		isSuccessor := other.member != t.member && other.firstEpoch > t.lastEpoch
		return isSuccessor && other.from.at.Before(began) && began.Sub(other.from.at) < maxDeposedTime
	})
}

// maxDeposedTime is longer than the lease of a replaced leader lasts. An earlier epoch after that time belongs to a DCS that has
// lost its state.
const maxDeposedTime = 2 * time.Minute

// reasonRestarting is the reason code of a restart in place (policy.ReasonRestarting).
const reasonRestarting = "restarting"

// selfReportedTerms returns the terms that members recorded themselves, and the stop events of terms whose start is
// lost.
func (h *history) selfReportedTerms() (terms []term, ends []*events.Event) {
	open := map[string]int{} // index of the member's open term
	for e := range h.eventsOfKind(events.BecamePrimary, eventlog.ContinuedPrimary, events.StoppedWrites) {
		i, is := open[e.Member]
		forgot := is && terms[i].lastEpoch != e.Epoch && h.findLogGap(e.Member, terms[i].from.at, e.At) != nil
		switch {
		case e.Kind == events.StoppedWrites && (!is || forgot):
			ends = append(ends, e)
			delete(open, e.Member)
		case is && e.Kind == eventlog.ContinuedPrimary && !forgot:
			terms[i].lastEpoch = max(terms[i].lastEpoch, e.Epoch)
		case is && e.Kind == events.BecamePrimary && e.Last == nil && e.Reason != reasonRestarting && terms[i].lastEpoch == e.Epoch:
			// The member lost its log and is repeating a known term.
		case e.Kind == events.StoppedWrites:
			t := &terms[i]
			if t.until, t.endEvent = uncertainTimeOf(e), e; !t.from.isPrecise() && e.Since.Equal(t.from.at) {
				t.until.lowerBound = t.from.lowerBound // Neither the start nor the end of the term was observed.
			}
			delete(open, e.Member)
		default:
			terms = append(terms, term{member: e.Member, firstEpoch: e.Epoch, lastEpoch: e.Epoch, timeline: e.Timeline,
				from: h.termStart(e, terms), startEvent: e})
			open[e.Member] = len(terms) - 1
		}
	}
	return terms, ends
}

// termStart returns when the member that recorded e began to accept writes. If e records no lease acquisition, and the
// member either lost events or was restarted after an unrecorded term, it was already the leader before e. The other
// members' events are then more accurate.
func (h *history) termStart(e *events.Event, before []term) uncertainTime {
	at := uncertainTimeOf(e)
	if e.Last != nil || e.Reason != reasonRestarting && h.findLogGap(e.Member, time.Time{}, e.At) == nil ||
		slices.ContainsFunc(before, func(t term) bool { return t.hasEpoch(e.Member, e.Epoch) }) {
		return at
	}
	for f := range h.eventsOfKind(events.Follows, eventlog.Promoted) {
		same := f.Kind == events.Follows && f.Epoch == e.Epoch && e.Epoch != 0 ||
			f.Kind == eventlog.Promoted && f.Timeline == e.Timeline
		if f.Other != e.Member || !same {
			continue
		}
		switch seen := h.inferredTermStart(f, nil, nil); {
		case !seen.at.Before(at.at):
		case e.Reason != reasonRestarting:
			at = seen
		case at.lowerBound.IsZero() || seen.at.Before(at.lowerBound): // the server stopped in between
			at.lowerBound = seen.at
		}
	}
	at.imprecise = true
	return at
}

// inferredTerms returns the terms that their leaders did not record, from the events of their replicas and from the
// `history` key. A Patroni member has no epochs, so its terms are distinguished by timeline.
func (h *history) inferredTerms(own []term) (terms []term) {
	for e := range h.eventsOfKind(eventlog.Promoted) {
		same := func(t term) bool { // The `history` key does not name the new timeline, so members may guess different IDs.
			return t.member == e.Other && (t.timeline == e.Timeline || t.from.at.Sub(e.Began).Abs() < maxObservedUncertainty)
		}
		if !slices.ContainsFunc(own, same) && !slices.ContainsFunc(terms, same) {
			// No member observed the promotion, and the leader may have written the history key late.
			terms = append(terms, term{member: e.Other, timeline: e.Timeline, from: uncertainTime{at: e.Began, imprecise: true}})
		}
	}
	for e := range h.eventsOfKind(events.Follows) {
		same := func(t term) bool {
			return t.member == e.Other && (t.lastEpoch != 0 && t.hasEpoch(e.Other, e.Epoch) ||
				(t.lastEpoch == 0 || e.Epoch == 0) && t.timeline == e.Timeline)
		}
		// A leader whose server has crashed can be promoted again in the same epoch.
		isRecorded := func(t term) bool {
			hadEnded := !t.until.at.IsZero() && t.until.at.Before(e.At)
			return same(t) && (!hadEnded || t.timeline == 0 || t.timeline >= e.Timeline)
		}
		if slices.ContainsFunc(own, isRecorded) {
			continue
		}
		from := h.inferredTermStart(e, own, terms)
		i := slices.IndexFunc(terms, same)
		if i < 0 {
			i = continuedTermIndex(e, own, terms)
		}
		if i < 0 {
			terms = append(terms, term{member: e.Other, timeline: e.Timeline, from: from})
			i = len(terms) - 1
		} else if !from.at.After(terms[i].from.at) {
			terms[i].from = from
		}
		t := &terms[i]
		t.firstEpoch, t.lastEpoch, t.timeline = max(t.firstEpoch, e.Epoch), max(t.lastEpoch, e.Epoch), max(t.timeline, e.Timeline)
	}
	return terms
}

// continuedTermIndex returns the index of the term to which the Follows event e belongs, if e names a Patroni leader
// and no start time. That is the leader's latest term, unless there has been another leader since. Timelines are not
// compared, because the `history` key may show a different timeline ID. It returns -1 if there is no such term.
func continuedTermIndex(e *events.Event, own, others []term) int {
	last := -1
	for i, t := range others {
		if !t.from.at.After(e.At) && (last < 0 || t.from.at.After(others[last].from.at)) {
			last = i
		}
	}
	if e.Epoch != 0 || !e.Began.IsZero() || last < 0 || others[last].member != e.Other || others[last].lastEpoch != 0 ||
		slices.ContainsFunc(own, func(t term) bool {
			return t.from.at.After(others[last].from.at) && t.from.at.Before(e.At)
		}) {
		return -1
	}
	return last
}

// inferredTermStart returns the earliest time at which the leader that e refers to is known to have accepted writes. That is
// when it announced its timeline, provided it did so in this term. It may have begun long before.
func (h *history) inferredTermStart(e *events.Event, own, others []term) uncertainTime {
	earlier := func(t term) bool {
		return t.member == e.Other && t.timeline == e.Timeline && t.lastEpoch < e.Epoch
	}
	if !e.Began.IsZero() && !slices.ContainsFunc(own, earlier) && !slices.ContainsFunc(others, earlier) {
		return uncertainTime{at: e.Began, imprecise: true}
	}
	return uncertainTime{at: e.At, imprecise: true}
}

// maxClockSkew is the assumed bound on the difference between members' clocks. Terms that overlap by more than this
// really overlapped, which means that fencing failed.
const maxClockSkew = 2 * time.Second

// resolveTermEnd determines when a term ended: from the member's own event, or else between its last sign of activity
// and the start of the next term.
func (h *history) resolveTermEnd(t, next *term) {
	if t.until.at.IsZero() {
		if next != nil {
			t.until = uncertainTime{lowerBound: t.from.earliest(), at: next.from.at, imprecise: true}
		} else if at := h.leaderlessSince(*t); !at.IsZero() {
			t.until = uncertainTime{lowerBound: t.from.earliest(), at: at, imprecise: true}
		} else {
			return
		}
	}
	if next != nil && t.until.at.After(next.from.at) && t.until.at.Sub(next.from.at) < maxClockSkew {
		// Either the clocks differ, or the member was replaced while it ran.
		t.until.imprecise = !t.until.isPrecise() || t.until.at.Sub(next.from.at) > maxClockSkew/4
		t.until.at = next.from.at
	}
	t.until.raiseLowerBound(h.lastActivityAt(*t))
}

// lastActivityAt returns the leader's last sign of activity, or zero if none is recorded. If several members saw the
// same member key, the earliest observation counts.
func (h *history) lastActivityAt(t term) (at time.Time) {
	version, first := uint64(0), time.Time{}
	for _, e := range h.previousLeaderEvents {
		l := e.Last
		if !t.matches(*l) || !e.At.After(t.from.at) || e.Kind == events.Started && l.Epoch == 0 {
			// Skip events about another term with the same epoch, which repeats if the lease record is deleted, and
			// about a previous run that was not the leader.
			continue
		}
		switch {
		case l.Version == 0 && l.LastSeen.After(at):
			at = l.LastSeen
		case l.Version > version, l.Version == version && version != 0 && l.LastSeen.Before(first):
			version, first = l.Version, l.LastSeen
		}
	}
	if first.After(at) {
		return first
	}
	return at
}

// leaderlessSince returns when other members found the cluster without a leader after term t, or zero if they did not.
// If t is a Patroni member's term that another member missed, that member's event names the leader before t.
func (h *history) leaderlessSince(t term) (at time.Time) {
	for e := range h.eventsOfKind(events.NoLeader, events.Follows) {
		switch {
		case !e.At.After(t.from.at):
		case e.Kind == events.NoLeader && at.IsZero() && (t.hasEpoch(e.Other, e.Epoch) || t.lastEpoch == 0 && e.At.Sub(t.from.at) > maxObservedUncertainty):
			at = e.At
		case e.Kind == events.Follows && t.hasEpoch(e.Other, e.Epoch):
			at = time.Time{}
		}
	}
	return at
}
