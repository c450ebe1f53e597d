package incident

import (
	"fmt"
	"strings"
	"time"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/wire/eventlog"
)

// outageBetween describes the interval between two terms. The argument next is nil if no member has taken over yet.
func (h *history) outageBetween(last term, next *term) Outage {
	o := Outage{Kind: KindVacancy, Began: last.until.earliest(), AtMost: !last.until.isPrecise(), From: last.member,
		Cause: h.describeTermEnd(last), Reason: last.endReason()}
	if next == nil {
		o.Patroni = last.mayIncludePatroni
		o.AtMost, o.Caveat = o.AtMost || o.Patroni, describeUnrecordedLeaders(o)
		o.Loss = Loss{Text: "unknown until writes resume"}
		h.explainRestoreInPlace(&o, last, nil)
		o.Decisions = h.decisionsAround(o.Began, h.now)
		o.Cause += h.describePausesAndDCSOutages(o, h.now)
		return o
	}
	o.Ended, o.To = next.from.at, next.member
	if o.Began.After(o.Ended) { // Both members accepted writes for a while.
		o.Began = o.Ended
	}
	o.UnrecordedLeaders, o.Patroni = h.minUnrecordedLeaders(last, *next), patroniMayHaveBeenLeader(last, *next)
	o.Caveat = describeUnrecordedLeaders(o)
	o.AtMost = o.AtMost || !next.from.isPrecise() || o.UnrecordedLeaders > 0 || o.Patroni || h.mayHaveResumedWrites(last, *next)
	o.Kind = h.classifyOutage(last, *next)
	if e := next.startEvent; e != nil && o.Kind != KindRestart {
		o.Why = replaceThisNodeWithName(e.Member, e.Detail)
	}
	o.Loss, o.After = h.assessLoss(last, *next), h.describePreviousLeaderRejoin(last, *next)
	if why := h.whyPreviousLeaderUnknown(last, *next, o); why != "" {
		o.From, o.Cause, o.After, o.Kind = "", "", "", KindFailover
		o.Loss = Loss{Text: "unknown; " + why}
	}
	h.explainRestoreInPlace(&o, last, next)
	if e := next.startEvent; e != nil && e.Last != nil && e.Last.RestoredTo != "" {
		// However the last leader stopped, its successor did not continue with its data.
		o.Kind = KindRestore
		o.Why = replaceThisNodeWithName(e.Member, e.Detail)
		o.Loss = Loss{Text: fmt.Sprintf("any commits after the recovery target (%s), because %s was restored from a backup",
			e.Last.RestoredTo, o.To)}
	}
	if e := next.startEvent; e != nil && e.Last != nil && len(e.Last.UnreadySlots) > 0 {
		o.Loss.Slots = e.Last.UnreadySlots
		o.Loss.Text += fmt.Sprintf("; consumers of logical slots may have missed changes, because %s had no ready copy of %s",
			o.To, strings.Join(o.Loss.Slots, ", "))
	}
	if e := next.startEvent; e != nil && e.Last != nil {
		o.Loss = withSubscriptionLoss(o.Loss, *e.Last)
	}
	o.Decisions = h.decisionsAround(o.Began, o.Ended)
	if next.startEvent == nil && o.Kind != KindRestart {
		o.Why = explainLeaderChoice(*next, o.Decisions)
	}
	if o.Cause != "" {
		o.Cause += h.describePausesAndDCSOutages(o, o.Ended)
	}
	for e := range h.eventsSince(o.Ended, eventlog.Operation) {
		if e.Member == next.member {
			if !e.At.Add(time.Duration(-e.Took)).After(o.Ended) {
				o.Phases = clipPhasesToOutage(o, *e)
				o.Phases = h.splitDetectionPhase(o)
			}
			break // later operations began after the outage
		}
	}
	o.Released = predecessorAsRecordedByNext(last, *next).Released
	h.extendBySyncStandbyWait(&o, *next)
	return o
}

// extendBySyncStandbyWait extends an outage by the time for which the next leader's commits waited for a synchronous
// standby.
func (h *history) extendBySyncStandbyWait(o *Outage, next term) {
	for e := range h.eventsSince(o.Ended, eventlog.CommitsResumed, events.BecamePrimary, events.StoppedWrites) {
		if e.Member != next.member || e == next.startEvent {
			continue
		}
		withinTerm := next.until.at.IsZero() || e.At.Before(next.until.earliest())
		if e.Kind == eventlog.CommitsResumed && withinTerm && next.hasEpoch(e.Member, e.Epoch) {
			o.StandbyWait, o.Ended = events.Seconds(e.At.Sub(o.Ended)), e.At
			o.AtMost = o.AtMost || !uncertainTimeOf(e).isPrecise()
			if len(o.Phases) > 0 {
				o.Phases = append(o.Phases, events.Phase{Name: PhaseStandby, Took: o.StandbyWait})
			}
		}
		return
	}
}

// whyPreviousLeaderUnknown returns why the leader before an outage cannot be determined, or "" if it can. If either
// term has no epoch, the epochs cannot rule out another leader in between.
func (h *history) whyPreviousLeaderUnknown(last, next term, o Outage) string {
	switch {
	case last.lastEpoch != 0 && next.firstEpoch != 0:
	case h.findLogGap("", o.Began, o.Ended) != nil:
		return "the event logs for that time are missing"
	case last.member == next.member:
		return fmt.Sprintf("%s was the leader before, but another member may have been the leader in between", last.member)
	}
	return ""
}

// classifyOutage classifies an outage that has ended.
func (h *history) classifyOutage(last, next term) string {
	previous, e := predecessorAsRecordedByNext(last, next), last.endEvent
	switch {
	case last.member == next.member:
		return KindRestart
	case e != nil && e.At.After(next.from.at) && previous.Member != "" && !previous.Released:
		return KindFailover // It had already been replaced when it stopped, so its plan had no effect.
	case e != nil && e.Reason != eventlog.ReasonLost && e.Planned && (last.until.isPrecise() || previous.Complete && !previous.Crashed):
		return KindSwitchover
	case e == nil && previous.Complete && !previous.Crashed:
		return KindSwitchover // The previous leader shut down cleanly and published the end of its WAL.
	}
	return KindFailover
}

// predecessorAsRecordedByNext returns what the next leader recorded about the last one, or the zero value.
func predecessorAsRecordedByNext(last, next term) events.PreviousLeader {
	if e := next.startEvent; e != nil && e.Last != nil && last.matches(*e.Last) {
		return *e.Last
	}
	return events.PreviousLeader{}
}

// minUnrecordedLeaders returns a lower bound on the number of unrecorded leaders between two terms. It infers them from
// skipped epochs, from timelines that Patroni members created, or from a different recorded predecessor.
func (h *history) minUnrecordedLeaders(last, next term) int {
	n := 0
	if next.firstEpoch != 0 && last.lastEpoch != 0 {
		n = int(next.firstEpoch) - int(last.lastEpoch) - 1
	} else {
		n = int(next.timeline) - int(last.timeline) - 1
	}
	if e := next.startEvent; n <= 0 && e != nil && e.Last != nil && e.Last.Member != "" && e.Last.Member != last.member {
		n = 1
	}
	for _, e := range h.previousLeaderEvents {
		if l := e.Last; n <= 0 && last.lastEpoch != 0 && l.Epoch > last.lastEpoch && l.Member != last.member &&
			(next.firstEpoch == 0 || l.Epoch < next.firstEpoch) && e.At.After(last.from.at) && e.At.Before(next.from.at) {
			n = 1
		}
	}
	return max(n, 0)
}

// patroniMayHaveBeenLeader reports whether a Patroni member may have been the leader between two terms without being
// observed.
func patroniMayHaveBeenLeader(last, next term) bool {
	least := maxObservedUncertainty
	if next.firstEpoch == 0 { // A Patroni successor may itself have been the leader briefly before.
		least = time.Second
	}
	return (last.mayIncludePatroni || next.mayIncludePatroni) && next.from.at.Sub(last.until.earliest()) > least
}

// describeUnrecordedLeaders returns a sentence about possible unrecorded leaders during the outage.
func describeUnrecordedLeaders(o Outage) string {
	switch {
	case o.UnrecordedLeaders > 0:
		return fmt.Sprintf("the lease was acquired %s by members that did not record it", formatOccurrences(o.UnrecordedLeaders))
	case o.Patroni:
		return "a Patroni member may have accepted writes briefly; Patroni members keep no event log"
	}
	return ""
}

// mayHaveResumedWrites reports whether either leader may have accepted writes between the two terms without a record
// of it: its agent hung, its server restarted and exited immediately, or its host failed before the event was written.
func (h *history) mayHaveResumedWrites(last, next term) bool {
	if next.startEvent != nil && next.startEvent.Unmonitored {
		return true
	}
	starts := 0
	if next.member == last.member {
		starts = -1 // do not count the start that began the next term
	}
	for e := range h.eventsSince(last.until.at, eventlog.Decided) {
		if e.At.After(next.from.at) {
			break
		}
		if e.Member == last.member && e.Reason == reasonRestarting {
			starts++
		}
	}
	if starts > 0 {
		return true
	}
	if e := h.nextRoleEvent(last); e != nil && e.Unmonitored || h.findLogGap(last.member, last.until.at, next.from.at) != nil {
		return true
	}
	for _, e := range h.previousLeaderEvents {
		if e.Kind == events.Started && e.Member == last.member && e.At.After(last.until.at) {
			return e.Last.LastSeen.Before(next.from.at)
		}
	}
	return false
}

// outageMargin is how long before and after an outage a decision is still attributed to it.
const outageMargin = 2 * time.Second

// decisionsAround returns the decisions of all members around an outage.
func (h *history) decisionsAround(from, to time.Time) (decisions []Decision) {
	for e := range h.eventsSince(from.Add(-outageMargin), eventlog.Decided) {
		if e.At.After(to.Add(outageMargin)) {
			break
		}
		decisions = append(decisions, Decision{At: e.At, Member: e.Member, Reason: e.Reason, Detail: e.Detail})
	}
	return decisions
}
