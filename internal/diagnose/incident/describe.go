package incident

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/wire/eventlog"
	"github.com/pgregent/pgregent/postgres/wal"
)

// replaceThisNodeWithName rewrites a member's own message, replacing "this node" with its name.
func replaceThisNodeWithName(member, text string) string {
	return strings.NewReplacer("this node is", member+" was", "this node has", member+" had", "this node", member).Replace(text)
}

// explainLeaderChoice explains the choice of a leader that recorded no event, from the decision of a member that
// deferred to it. It returns "" if there is no such decision.
func explainLeaderChoice(next term, decisions []Decision) (why string) {
	for _, n := range decisions {
		words := strings.FieldsFunc(n.Detail, func(r rune) bool { return r == ' ' || r == ',' })
		if n.Reason == reasonNotBest && n.Member != next.member && slices.Contains(words, next.member) {
			why = fmt.Sprintf("%s deferred to it (%s)", n.Member, replaceThisNodeWithName(n.Member, n.Detail))
		}
	}
	return why
}

// reasonNotBest is the reason code of a member that defers to a better candidate (policy.ReasonNotBest).
const reasonNotBest = "not-best"

// formatOccurrences formats a number of occurrences.
func formatOccurrences(n int) string {
	if n == 1 {
		return "once"
	}
	return fmt.Sprintf("%d times", n)
}

func formatTimeOfDay(t time.Time) string { return t.Format(time.TimeOnly) }

// describeTermEnd describes why a member stopped accepting writes.
func (h *history) describeTermEnd(t term) string {
	if e := t.endEvent; e != nil && e.Reason != eventlog.ReasonLost {
		return replaceThisNodeWithName(t.member, e.Detail)
	}
	if h.findLogGap(t.member, t.until.earliest(), t.until.at.Add(1)) != nil {
		return fmt.Sprintf("unknown; %s was last seen at %s, and its event log for that time is missing",
			t.member, formatTimeOfDay(t.until.earliest()))
	}
	for e := range h.eventsSince(t.until.lowerBound, events.Started) {
		if e.Member == t.member && e.Last != nil && e.At.After(t.until.lowerBound) {
			return fmt.Sprintf("the host of %s failed, or all of its processes were killed; its agent restarted at %s",
				t.member, formatTimeOfDay(e.At))
		}
	}
	return fmt.Sprintf("%s became unreachable and recorded no cause; it was last seen at %s", t.member, formatTimeOfDay(t.until.earliest()))
}

// nextRoleEvent returns the member's first Follows or BecamePrimary event after term t, or nil if that is unknown.
func (h *history) nextRoleEvent(t term) *events.Event {
	for e := range h.eventsSince(t.until.at, events.Follows, events.BecamePrimary) {
		if e.Member == t.member && e.At.After(t.until.at) {
			if h.findLogGap(t.member, t.until.at, e.At) != nil {
				return nil // An earlier event may be lost in the gap.
			}
			return e
		}
	}
	return nil
}

// rejoinEvent returns the result of nextRoleEvent if it records a rejoin as a replica, and nil otherwise.
func (h *history) rejoinEvent(t term) *events.Event {
	if e := h.nextRoleEvent(t); e != nil && e.Kind == events.Follows && e.Divergence != nil {
		return e
	}
	return nil
}

// rejoinEventAfterLogGap returns the member's first Follows event after both the term and a gap in its log, or nil.
func (h *history) rejoinEventAfterLogGap(t term) *events.Event {
	for e := range h.eventsSince(t.until.at, events.Follows) {
		if e.Member == t.member && h.findLogGap(t.member, t.until.at, e.At) != nil {
			return e
		}
	}
	return nil
}

// describePreviousLeaderRejoin describes whether the previous leader has rejoined, and what became of its diverged WAL.
func (h *history) describePreviousLeaderRejoin(last, next term) string {
	e := h.rejoinEvent(last)
	switch {
	case last.member == next.member:
		return ""
	case e == nil:
		if e := h.rejoinEventAfterLogGap(last); e != nil {
			return fmt.Sprintf("%s rejoined as a replica of %s at %s; whether it had diverged WAL is unknown, "+
				"because its earlier events are missing",
				e.Member, e.Other, formatTimeOfDay(e.At))
		}
		return fmt.Sprintf("%s is not known to have rejoined", last.member)
	case e.Divergence.Restored:
		return fmt.Sprintf("%s rejoined as a replica of %s at %s; a restore in place had replaced its data", e.Member,
			e.Other, formatTimeOfDay(e.At))
	case e.Divergence.Recloned:
		return fmt.Sprintf("%s rejoined as a replica of %s at %s; it was reinitialized, and its old data directory "+
			"was preserved", e.Member,
			e.Other, formatTimeOfDay(e.At))
	case e.Divergence.Bytes > 0:
		return fmt.Sprintf("%s rejoined as a replica of %s at %s; %d bytes of diverged WAL were saved in %s", e.Member,
			e.Other, formatTimeOfDay(e.At), e.Divergence.Bytes, e.Divergence.SavedTo)
	}
	return fmt.Sprintf("%s rejoined as a replica of %s at %s, with no diverged WAL", e.Member, e.Other, formatTimeOfDay(e.At))
}

// bytesBeyond returns how many bytes the member's WAL extends past from, where the next leader's own WAL begins. It
// returns 0 if there are none or the number is unknown.
func bytesBeyond(a *events.Divergence, from wal.Position) int64 {
	if from.LSN == 0 || a.End.Timeline != from.Timeline || a.End.LSN <= from.LSN {
		return 0
	}
	return int64(a.End.LSN - from.LSN)
}

// rollbackLoss describes the data lost in a leader change that involved a rolled-back data directory, and reports
// whether there was one. The WAL that such a member has afterwards says nothing about what it had written.
func rollbackLoss(last, next term) (Loss, bool) {
	l := predecessorAsRecordedByNext(last, next)
	switch {
	case l.RolledBack == "" || l.Lossless || l.Complete:
		return Loss{}, false
	case l.MissingBytes > 0:
		return Loss{Bytes: l.MissingBytes, Text: fmt.Sprintf("at least %d bytes of WAL, because the data directory of %s "+
			"was rolled back", l.MissingBytes, l.RolledBack)}, true
	}
	return Loss{Text: fmt.Sprintf("unknown; the data directory of %s was rolled back", l.RolledBack)}, true
}

// withSubscriptionLoss adds the rows of subscriptions to a loss. Synchronous replication does not cover them, so they are
// safe only if the next leader is known to have had all WAL.
func withSubscriptionLoss(loss Loss, last events.PreviousLeader) Loss {
	isNone := loss.Certain && loss.Bytes == 0
	hadAllWAL := last.Complete || isNone && !last.Lossless
	if len(last.Subscriptions) == 0 || hadAllWAL {
		return loss
	}
	loss.Certain = loss.Certain && !isNone
	loss.Subscriptions = last.Subscriptions
	loss.Text += fmt.Sprintf("; rows received by subscription %s may be missing, so compare its tables with the publisher's",
		strings.Join(last.Subscriptions, ", "))
	return loss
}

// assessLoss describes the commits that the next leader lacked.
func (h *history) assessLoss(last, next term) Loss {
	if n := h.minUnrecordedLeaders(last, next); n > 0 {
		return Loss{Text: fmt.Sprintf("unknown; the lease was acquired %s in between by members that did not record it", formatOccurrences(n))}
	}
	for e := range h.eventsSince(last.until.earliest().Add(-outageMargin), eventlog.StandbyCluster, events.BecamePrimary) {
		if e.At.After(next.from.at) {
			break
		}
		if e.Kind == eventlog.StandbyCluster {
			return Loss{Text: "any commits that the remote cluster lacked, because this cluster was its standby cluster in between"}
		}
	}
	if loss, ok := rollbackLoss(last, next); ok {
		return loss
	}
	if last.member == next.member {
		return Loss{Certain: true, Text: fmt.Sprintf("none; %s continued with its own data", next.member)}
	}
	l, rejoin := predecessorAsRecordedByNext(last, next), h.rejoinEvent(last)
	from := l.From
	if from.LSN == 0 && rejoin != nil && rejoin.Epoch != 0 && next.hasEpoch(rejoin.Other, rejoin.Epoch) {
		// The next leader did not record where its own WAL begins. Use the position at which the previous leader found
		// its WAL to diverge.
		from = rejoin.Divergence.Fork
	}
	keptItsData := rejoin != nil && !rejoin.Divergence.Recloned && !rejoin.Divergence.Restored
	switch {
	case l.Complete && l.Crashed:
		return Loss{Certain: true, Text: fmt.Sprintf("none; PostgreSQL crashed on %s, and %s had all of its WAL",
			last.member, next.member)}
	case l.Complete:
		return Loss{Certain: true, Text: fmt.Sprintf("none; %s shut down cleanly, and %s had all of its WAL",
			last.member, next.member)}
	case l.Lossless:
		return Loss{Certain: true, Text: fmt.Sprintf("no acknowledged commits; %s was a synchronous standby "+
			"(synchronous_mode: %s)",
			next.member, l.Synchronous)}
	// A Patroni leader is excluded: Patroni may have rewound the data without a record.
	case keptItsData && rejoin.Divergence.Bytes == 0 && next.firstEpoch != 0 && rejoin.Epoch != 0:
		return Loss{Certain: true, Text: fmt.Sprintf("none; %s rejoined, and %s had all of its WAL",
			last.member, next.member)}
	case rejoin != nil && bytesBeyond(rejoin.Divergence, from) > 0:
		bytes := bytesBeyond(rejoin.Divergence, from)
		where := "next to the data directory of " + last.member
		if !rejoin.Divergence.Recloned {
			where = fmt.Sprintf("on %s in %s", last.member, rejoin.Divergence.SavedTo)
		}
		return Loss{Certain: true, Bytes: bytes, Text: fmt.Sprintf("%d bytes of WAL that %s had written and %s had "+
			"not received; the WAL is saved %s",
			bytes, last.member, next.member, where)}
	case l.MissingBytes > 0:
		return Loss{Bytes: l.MissingBytes, Text: fmt.Sprintf("at least %d bytes of WAL that %s had written and %s had not "+
			"received; the exact amount will be known when %s rejoins",
			l.MissingBytes, last.member, next.member, last.member)}
	}
	if rejoin != nil {
		return Loss{Text: fmt.Sprintf("unknown; %s rejoined, but there is no record of which of its commits %s lacked",
			last.member, next.member)}
	}
	if h.rejoinEventAfterLogGap(last) != nil {
		return Loss{Text: fmt.Sprintf("unknown; the events of %s that would show whether %s lacked any commits are missing",
			last.member, next.member)}
	}
	return Loss{Text: fmt.Sprintf("unknown until %s rejoins and its WAL is compared with that of %s",
		last.member, next.member)}
}
