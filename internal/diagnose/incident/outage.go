package incident

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/format/humanize"
	"github.com/pgregent/pgregent/internal/wire/eventlog"
)

// outageAfter describes the ongoing outage: the last recorded primary has stopped, and no successor has been recorded.
func (h *history) outageAfter(last term) Outage {
	o := h.newOutage(last, h.now)
	o.Kind, o.Loss = KindVacancy, Loss{Text: "unknown until writes resume"}
	h.explainRestoreInPlace(&o, last, nil)
	o.Caveat = describeMissingEvents(o)
	return o
}

// outageBetween describes the interval between two terms.
func (h *history) outageBetween(last, next term) Outage {
	o := h.newOutage(last, next.from)
	o.Ended, o.To = next.from, next.member
	if next.startEvent == nil && !slices.Contains(o.Missing, next.member) {
		o.Missing = append(o.Missing, next.member)
	}
	o.UnrecordedLeaders, o.Patroni = h.countUnrecordedLeaders(last, next), patroniMayHaveBeenLeader(last, next)
	o.Kind = classifyOutage(last, next)
	if last.member != next.member && next.startEvent != nil {
		o.Why = replaceThisNodeWithName(next.member, next.startEvent.Detail)
	}
	o.Loss, o.After = h.assessLoss(o, last, next), h.describePreviousLeaderRejoin(last, next)
	h.explainRestoreInPlace(&o, last, &next)
	l := next.acquisition()
	// A primary that was cut off runs until it is fenced, but its commits have waited since its standbys lost it.
	wasCutOff := o.Kind == KindFailover && l.Synchronous != "" && l.Member == last.member
	outlivedLease := !l.AcquiredAt.IsZero() && last.until.After(l.AcquiredAt)
	if wasCutOff && outlivedLease && !l.LastSeen.IsZero() && l.LastSeen.Before(o.Began) {
		o.Began = l.LastSeen
		o.Cause = fmt.Sprintf("%s was replaced while its standbys could not reach it; afterward, %s", last.member, o.Cause)
	}
	if l.RolledBack != "" {
		o.Cause += fmt.Sprintf("; the data directory of %s had been rolled back", l.RolledBack)
	}
	if l.RestoredTo != "" { // However the last leader stopped, its successor did not continue with its data.
		o.Kind, o.Why = KindRestore, replaceThisNodeWithName(next.member, next.startEvent.Detail)
		o.Loss = Loss{Text: fmt.Sprintf("any commits after the recovery target (%s), because %s was restored from a backup",
			l.RestoredTo, o.To)}
	}
	if o.Loss.Slots = l.UnreadySlots; len(l.UnreadySlots) > 0 {
		o.Loss.Text += fmt.Sprintf("; consumers of logical slots may be unable to resume, because %s had no safe copy of %s",
			o.To, strings.Join(o.Loss.Slots, ", "))
	}
	o.Loss = withSubscriptionLoss(o.Loss, l)
	o.Caveat = describeMissingEvents(o)
	h.addCommitWaits(&o, last, next)
	return o
}

// newOutage returns what is known about an outage from the term before it. The outage lasted no longer than until.
func (h *history) newOutage(last term, until time.Time) Outage {
	o := Outage{Began: last.until, From: last.member}
	if o.Began.After(until) { // The clocks differ, or both members were primaries for a while.
		o.Began = until
	}
	if e := last.recordedStop(); e != nil {
		o.Reason, o.Cause = e.Reason, replaceThisNodeWithName(last.member, e.Detail)
	} else {
		o.Missing = []string{last.member}
		o.Cause = fmt.Sprintf("not recorded; %s was last known to be the primary at %s", last.member, formatTimeOfDay(last.until))
		if last.until.Before(last.from) { // Its end is only bounded by that of the previous term.
			o.Cause = fmt.Sprintf("not recorded; %s had become the primary by %s", last.member, formatTimeOfDay(last.from))
		}
	}
	o.Cause += h.describePausesAndDCSOutages(o.Began, until)
	o.Decisions = h.decisionsAround(o.Began, until)
	return o
}

// addCommitWaits describes how commits were affected outside of the time without a primary.
func (h *history) addCommitWaits(o *Outage, last, next term) {
	var waits []string
	// A primary that is cut off from its standbys does not notice at once that its commits wait, so it has no event for that.
	switch l, handover := next.acquisition(), h.timeSpentStopping(last); {
	case l.Synchronous == "":
	case o.Kind == KindFailover && !l.Complete:
		waits = append(waits, fmt.Sprintf("may have waited earlier if %s had lost its synchronous standbys", o.From))
	case handover > outageMargin:
		waits = append(waits, fmt.Sprintf("may have waited for %s earlier, while %s waited for a successor, if its synchronous "+
			"standbys were stopping too", humanize.Duration(handover), o.From))
	}
	if e := h.commitsResumedEvent(next); e != nil {
		o.StandbyWait = events.Seconds(e.At.Sub(o.Ended))
		waits = append(waits, fmt.Sprintf("waited up to %s longer for a synchronous standby of %s",
			humanize.Duration(max(time.Duration(o.StandbyWait), 100*time.Millisecond)), o.To))
	} else if next.startEvent != nil && next.startEvent.CommitsWait {
		waits = append(waits, fmt.Sprintf("are not known to have resumed, because %s had no synchronous standby", o.To))
	}
	o.Commits = strings.Join(waits, "; ")
}

// timeSpentStopping returns how long before the end of a term its agent began to shut down, or 0 if it did not.
func (h *history) timeSpentStopping(last term) (spent time.Duration) {
	if stop := last.recordedStop(); stop == nil || stop.Reason != string(policy.ReasonStopping) {
		return 0
	}
	for e := range h.eventsSince(last.from, eventlog.Decided) {
		if e.At.After(last.until) {
			break
		}
		if e.Member == last.member && e.Reason == string(policy.ReasonStopping) {
			spent = last.until.Sub(e.At)
		}
	}
	return spent
}

// commitsResumedEvent returns the event that ended the wait for the first synchronous standby of t, or nil.
func (h *history) commitsResumedEvent(t term) *events.Event {
	for e := range h.eventsSince(t.from, eventlog.CommitsResumed, events.BecamePrimary, events.StoppedWrites) {
		if e.Member != t.member || e == t.startEvent {
			continue
		}
		if e.Kind == eventlog.CommitsResumed && t.includes(e.Member, e.Epoch, 0) {
			return e
		}
		break
	}
	return nil
}

// fenceReasons are the reasons for which a primary is stopped because it has no valid lease.
var fenceReasons = []policy.Reason{policy.ReasonDeadline, policy.ReasonLeaseLost, policy.ReasonDCSUnreachable, policy.ReasonNoLease}

// classifyOutage returns the kind of an outage that has ended.
func classifyOutage(last, next term) string {
	previous, stop := predecessorAsRecordedByNext(last, next), last.recordedStop()
	wasRolledBack := next.acquisition().RolledBack != ""
	if last.member == next.member {
		switch {
		case stop == nil || wasRolledBack:
			return KindUnknown
		case slices.Contains(fenceReasons, policy.Reason(stop.Reason)):
			return KindFence
		}
		return KindRestart
	}
	// The plan of a leader that had already been replaced when it stopped had no effect.
	stoppedAsPlanned := stop != nil && stop.Planned && !stop.At.After(next.from) && (wasObserved(stop) || previous.Complete)
	switch {
	case !wasRolledBack && (stoppedAsPlanned || previous.HandedOver):
		return KindSwitchover
	case (stop == nil || stop.Planned) && previous.Epoch == 0: // There is no record of how the lease changed hands.
		return KindUnknown
	}
	return KindFailover
}

// predecessorAsRecordedByNext returns what the next leader recorded about the last one, or the zero value.
func predecessorAsRecordedByNext(last, next term) events.PreviousLeader {
	if l := next.acquisition(); last.includes(l.Member, l.Epoch, l.Timeline) {
		return l
	}
	return events.PreviousLeader{}
}

// countUnrecordedLeaders returns how many times the lease is known to have been acquired between two terms.
func (h *history) countUnrecordedLeaders(last, next term) int {
	if last.lastEpoch != 0 && next.firstEpoch > last.lastEpoch+1 {
		return int(next.firstEpoch - last.lastEpoch - 1)
	}
	if l := next.acquisition(); l.Member != "" && l.Member != last.member {
		return 1
	}
	return 0
}

// patroniMayHaveBeenLeader reports whether the lease changed hands between two terms while the cluster had Patroni members.
func patroniMayHaveBeenLeader(last, next term) bool {
	switch {
	case last.lastEpoch == 0 || next.firstEpoch == 0:
		return true
	case last.lastEpoch == next.firstEpoch:
		return false
	case next.startEvent == nil:
		return last.acquisition().Patroni
	}
	return next.acquisition().Patroni
}

// describeMissingEvents says whose events an outage lacks, or returns "".
func describeMissingEvents(o Outage) string {
	var parts []string
	if len(o.Missing) > 0 {
		parts = append(parts, "there are no events of "+strings.Join(o.Missing, " and ")+" for this time")
	}
	if o.UnrecordedLeaders > 0 {
		parts = append(parts, fmt.Sprintf("the lease was acquired %s in between, and no primary was recorded",
			formatOccurrences(o.UnrecordedLeaders)))
	}
	if o.Patroni {
		parts = append(parts, "Patroni members keep no event log, and one may have been the primary in between")
	}
	return strings.Join(parts, "; ")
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
