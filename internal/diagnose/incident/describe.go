package incident

import (
	"fmt"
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

// formatOccurrences formats a number of occurrences.
func formatOccurrences(n int) string {
	if n == 1 {
		return "once"
	}
	return fmt.Sprintf("%d times", n)
}

func formatTimeOfDay(t time.Time) string { return t.Format(time.TimeOnly) }

// nextRoleEvent returns the member's first Follows or BecamePrimary event after term t, or nil if that is unknown.
func (h *history) nextRoleEvent(t term) *events.Event {
	for e := range h.eventsSince(later(t.from, t.until), events.Follows, events.BecamePrimary) {
		if e.Member == t.member && e.At.After(t.from) && e != t.startEvent {
			if h.findLogGap(t.member, t.until, e.At) != nil {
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

// describePreviousLeaderRejoin describes whether the previous leader has rejoined, and what became of its diverged WAL.
func (h *history) describePreviousLeaderRejoin(last, next term) string {
	if last.member == next.member {
		return ""
	}
	e := h.rejoinEvent(last)
	if e == nil {
		return fmt.Sprintf("there is no record that %s rejoined", last.member)
	}
	rejoined := fmt.Sprintf("%s rejoined as a replica of %s at %s", e.Member, e.Other, formatTimeOfDay(e.At))
	switch d := e.Divergence; {
	case d.Restored:
		return rejoined + "; a restore in place had replaced its data"
	case d.Recloned:
		return rejoined + "; it was reinitialized, and its old data directory was preserved"
	case d.Bytes > 0:
		return fmt.Sprintf("%s; %d bytes of diverged WAL were saved in %s", rejoined, d.Bytes, d.SavedTo)
	}
	return rejoined + ", with no diverged WAL"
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

// assessLoss describes the commits that were lost in the outage o.
func (h *history) assessLoss(o Outage, last, next term) Loss {
	if o.UnrecordedLeaders > 0 {
		return Loss{Text: "unknown; another member may have been the primary in between"}
	}
	loss := h.lossOfPreviousLeader(last, next)
	if o.Patroni && loss.Certain {
		loss.Certain = false
		loss.Text += "; commits on a Patroni member in between are not counted"
	}
	return loss
}

// lossOfPreviousLeader describes the commits of last that next lacked.
func (h *history) lossOfPreviousLeader(last, next term) Loss {
	for e := range h.eventsSince(last.until.Add(-outageMargin), eventlog.StandbyCluster, events.BecamePrimary) {
		if e.At.After(next.from) {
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
		if last.recordedStop() == nil { // Its disk may have been returned to a snapshot without any member noticing.
			return Loss{Text: fmt.Sprintf("none detected; %s continued with the data directory that it found", next.member)}
		}
		return Loss{Certain: true, Text: fmt.Sprintf("none; %s continued with its own data", next.member)}
	}
	l, rejoin := predecessorAsRecordedByNext(last, next), h.rejoinEvent(last)
	from := l.From
	if from.LSN == 0 && rejoin != nil && rejoin.Epoch != 0 && next.includes(rejoin.Other, rejoin.Epoch, 0) {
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
	if h.findLogGap(last.member, last.until, h.now) != nil || last.lastEpoch == 0 {
		return Loss{Text: fmt.Sprintf("unknown; the events of %s that would show whether %s lacked any commits are missing",
			last.member, next.member)}
	}
	return Loss{Text: fmt.Sprintf("unknown until %s rejoins and its WAL is compared with that of %s",
		last.member, next.member)}
}
