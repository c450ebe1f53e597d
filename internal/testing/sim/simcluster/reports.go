package simcluster

import (
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/agent/journal"
	"github.com/pgregent/pgregent/internal/diagnose/incident"
)

// writeHistory is the ground truth of which server accepted writes when, and which commits were acknowledged. The
// members' incident reports are checked against it.
type writeHistory struct {
	intervals []writableInterval
	acks      []ack
}

// writableInterval is a period during which a server accepted writes.
type writableInterval struct {
	n               *Node
	epoch           uint64
	from, until     time.Duration // until is 0 while it lasts
	endedByHandover bool          // the server was stopped for a handover
	endedCleanly    bool          // the server shut down cleanly, for any reason
	ackCount        int           // number of acknowledged writes
	firstWALTip     *walRecord    // the end of its WAL at the start
	lastWALTip      *walRecord    // the end of its WAL at the end
}

// ack is an acknowledged commit.
type ack struct {
	at     time.Duration
	n      *Node
	record *walRecord
}

func (p *writeHistory) beginInterval(n *Node) {
	if !n.isRemote {
		p.intervals = append(p.intervals, writableInterval{n: n, epoch: n.pg.epoch, from: n.w.now,
			firstWALTip: n.disk.walTip})
	}
}

func (p *writeHistory) endInterval(n *Node) {
	for i := range p.intervals {
		if s := &p.intervals[i]; s.n == n && s.until == 0 {
			s.until, s.endedByHandover, s.lastWALTip = n.w.now, n.pg.stoppingForHandover, n.disk.walTip
		}
	}
}

// updateWALEnd updates the end of the WAL when a server has exited, or an orphaned backend has written.
func (p *writeHistory) updateWALEnd(n *Node, ended bool) {
	for i := range slices.Backward(p.intervals) {
		if s := &p.intervals[i]; s.n == n {
			if s.until != 0 {
				s.lastWALTip, s.endedCleanly = n.disk.walTip, n.disk.cleanlyShutDown && ended || s.endedCleanly
			}
			return
		}
	}
}

func (p *writeHistory) recordAck(n *Node, r *walRecord) {
	if n.isRemote {
		return
	}
	p.acks = append(p.acks, ack{n.w.now, n, r})
	for i := range slices.Backward(p.intervals) {
		if p.intervals[i].n == n {
			p.intervals[i].ackCount++
			return
		}
	}
}

// EventLogs returns the event logs of all members, including those that are down.
func (w *World) EventLogs() (all []events.Event) {
	for _, n := range w.nodes {
		if a := n.agent; a != nil && a.node != nil {
			all = append(all, a.node.Events(time.Time{}, 0).Parse()...)
		} else {
			all = append(all, journal.ReadEvents(stateFiles{n})...)
		}
	}
	return all
}

// CheckIncidentReports compares the incident reports reconstructed from the members' event logs with what actually happened.
// It returns a description of each error, and the number of reported outages.
func (w *World) CheckIncidentReports(change func([]incident.Leadership, []incident.Outage)) (wrong []string, outages int) {
	if !slices.ContainsFunc(w.nodes, func(n *Node) bool { return n.agent != nil && n.agent.node != nil }) {
		return nil, 0 // no running agent could have recorded the latest events
	}
	leaders, all := incident.Reconstruct(w.EventLogs(), wallClock(w.now))
	if change != nil {
		change(leaders, all)
	}
	errorf := func(format string, args ...any) { wrong = append(wrong, fmt.Sprintf(format, args...)) }
	for _, l := range leaders {
		w.writeHistory.checkLeadership(l, errorf)
	}
	for i, o := range all {
		previous := leaders[i+len(leaders)-len(all)] // The newest leadership may have no outage after it.
		w.writeHistory.checkOutage(o, previous, w.now, errorf)
	}
	return wrong, len(all)
}

// checkReportsCommand reports each error that CheckIncidentReports finds as a violation.
func (s *Scenario) checkReportsCommand(*arguments) {
	wrong, _ := s.w.CheckIncidentReports(nil)
	for _, text := range wrong {
		s.w.reportViolation("REPORT", "an incident report is wrong: %s", text)
	}
}

// reportTolerance is the tolerance for a time that is reported as observed.
const reportTolerance = 2500 * time.Millisecond

// maxTimeToFirstWrite is the maximum time from acquiring the lease to the first write.
const maxTimeToFirstWrite = 10 * time.Second

func simTimeOf(t time.Time) time.Duration { return t.Sub(wallClock(0)) }

func withinTolerance(a, b time.Duration) bool { return (a - b).Abs() <= reportTolerance }

// checkLeadership verifies that the member, and no other, accepted writes during the reported period.
func (p *writeHistory) checkLeadership(l incident.Leadership, errorf func(string, ...any)) {
	from, until := simTimeOf(l.From), time.Duration(1<<62)
	if !l.Until.IsZero() {
		until = simTimeOf(l.Until)
	}
	began, ended := false, l.Until.IsZero()
	for _, s := range p.intervals {
		if s.n.name != l.Member {
			continue
		}
		if until < from && s.from <= from+reportTolerance && (s.until == 0 || s.until >= until-reportTolerance) {
			return // It was noticed only when it was over, and lies within the bounds.
		}
		began = began || withinTolerance(s.from, from) || s.from < from && (s.until == 0 || s.until > from) ||
			l.ApproximateStart && (s.from > from && s.from < from+maxTimeToFirstWrite || s.until != 0 &&
				withinTolerance(s.until, from))
		ended = ended || s.until != 0 && withinTolerance(s.until, until) ||
			l.PresumedEnd && (s.from <= until+reportTolerance || l.ApproximateStart && s.from < until+maxTimeToFirstWrite) &&
				(s.until == 0 || s.until >= until-reportTolerance)
	}
	if !began {
		errorf("%s did not start accepting writes at %.3fs", l.Member, from.Seconds())
	}
	if !ended {
		errorf("%s did not stop at %.3fs (presumed: %v)", l.Member, until.Seconds(), l.PresumedEnd)
	}
	for _, a := range p.acks {
		if a.n.name != l.Member && a.at > from+reportTolerance && a.at < until-reportTolerance && !p.otherWriterAt(a.n, a.at) {
			errorf("%s acknowledged a write at %.3fs, in the leadership of %s from %.3fs to %.3fs", a.n.name, a.at.Seconds(),
				l.Member, from.Seconds(), until.Seconds())
			return
		}
	}
}

// otherWriterAt reports whether a server other than n's accepted writes at the given time. Invariant I1 covers that case.
// The intervals of n do not matter, because a backend can acknowledge a commit after its postmaster has exited.
func (p *writeHistory) otherWriterAt(n *Node, at time.Duration) bool {
	return slices.ContainsFunc(p.intervals, func(s writableInterval) bool {
		return s.n != n && s.from <= at && (s.until == 0 || s.until >= at)
	})
}

// boundTolerance is the tolerance for a time that is reported as a bound. Patroni's timestamps are whole seconds.
func boundTolerance(o incident.Outage) time.Duration {
	if o.Patroni {
		return 1250 * time.Millisecond
	}
	return 250 * time.Millisecond
}

// checkBounds verifies that an outage lasted no longer than reported: both members were primaries within its bounds.
func (p *writeHistory) checkBounds(o incident.Outage, from, until time.Duration, of string, errorf func(string, ...any)) {
	tolerance := boundTolerance(o)
	wasPrimary := func(member string) bool {
		return slices.ContainsFunc(p.intervals, func(s writableInterval) bool {
			return s.n.name == member && s.from <= until+tolerance && (s.until == 0 || s.until >= from-tolerance)
		})
	}
	for _, member := range []string{o.From, o.To} {
		if member != "" && !wasPrimary(member) {
			errorf("%s %s was not the primary within these bounds", of, member)
		}
	}
}

// intervalAfter returns the interval that ended an outage: the one of the reported member that began closest to at. It
// returns nil if there is none.
func (p *writeHistory) intervalAfter(o incident.Outage, at time.Duration) (found *writableInterval) {
	for i := range p.intervals {
		late := reportTolerance / 10
		if p.intervals[i].n.isPatroni { // Patroni's timestamps are whole seconds
			late = time.Second
		}
		if s := &p.intervals[i]; s.n.name == o.To && (found == nil ||
			s.from < at+late && (s.from-at).Abs() < (found.from-at).Abs()) {
			found = s
		}
	}
	return found
}

// intervalBefore returns the interval before an outage: the reported one if no server accepted writes after it, and
// otherwise the latest. Intervals without an acknowledged write are skipped, because no client noticed them.
func (p *writeHistory) intervalBefore(after *writableInterval, o incident.Outage, previous incident.Leadership) (found *writableInterval) {
	at := simTimeOf(o.Began)
	// The reported primary must have begun to write before the outage, give or take the time to its first write. If only its
	// promotion was noticed, o.Began precedes its whole term, so the time at which it was noticed is the limit instead.
	beganBy := max(at+maxTimeToFirstWrite, simTimeOf(previous.From))
	for i := range slices.Backward(p.intervals) {
		s := &p.intervals[i]
		if s == after || after != nil && s.from >= after.from {
			continue
		}
		if s.n.name == o.From && s.from <= beganBy && (s.until == 0 || s.until >= at-reportTolerance) &&
			(found == nil || s.until == 0 || found.from < s.until) {
			return s
		}
		if found == nil && s.ackCount > 0 {
			found = s
		}
	}
	return found
}

// checkOutage verifies the bounds and the details of a reported outage.
func (p *writeHistory) checkOutage(o incident.Outage, previous incident.Leadership, now time.Duration, errorf func(string, ...any)) {
	from, until := simTimeOf(o.Began), now
	if !o.Ended.IsZero() {
		until = simTimeOf(o.Ended)
	}
	of := fmt.Sprintf("%s from %.3fs to %.3fs, %s to %s:", o.Kind, from.Seconds(), until.Seconds(), o.From, o.To)
	p.checkBounds(o, from, until, of, errorf)
	after := p.intervalAfter(o, until)
	before := p.intervalBefore(after, o, previous)
	// A server that has only just begun to accept writes is not the one whose end began an ongoing outage.
	hasJustBegun := before != nil && before.from > from && withinTolerance(before.from, now)
	if o.Ended.IsZero() && hasJustBegun {
		before = p.intervalBefore(before, o, previous)
	}
	for o.From != o.To && before != nil && before.n.name == o.To { // the number of its restarts was not recorded
		after = before
		before = p.intervalBefore(after, o, previous)
	}
	if o.UnrecordedLeaders > 0 && before != nil && simTimeOf(o.Began) <= before.from {
		return // the interval is among those reported as unknown
	}
	if o.Patroni && before != nil && simTimeOf(o.Began) <= before.from+time.Second {
		return // likewise
	}
	if before == nil || before.n.name != o.From {
		errorf("%s the previous primary was not %s", of, o.From)
		return
	}
	if o.To != "" && (after == nil || after.n.name != o.To) {
		errorf("%s the next primary was not %s", of, o.To)
		return
	}
	if after == nil {
		return
	}
	wasRestoredInPlace := slices.ContainsFunc(after.n.w.oracle.committedForks, after.firstWALTip.contains)
	if o.Kind == incident.KindRestore && (after.n.wasRestored || wasRestoredInPlace) {
		return // It does not depend on how the last primary stopped, and its loss is not reported as certain.
	}
	// A primary that shuts down after its standbys have replaced it has handed nothing over.
	handedOver := before.endedByHandover && before.until <= after.from
	graceful := handedOver || before.lastWALTip != nil && before.endedCleanly
	// An agent that is stalled during its handover does not release the lease, so a failover follows.
	isFullyRecorded := !previous.PresumedEnd && o.Caveat == ""
	isRestart := o.Kind == incident.KindRestart || o.Kind == incident.KindFence
	if o.Kind != incident.KindUnknown && isRestart != (before.n == after.n) ||
		o.Kind == incident.KindSwitchover && !graceful ||
		o.Kind == incident.KindFailover && handedOver && before.endedCleanly && isFullyRecorded {
		errorf("%s wrong kind (planned: %v, clean shutdown: %v)", of, before.endedByHandover, before.endedCleanly)
	}
	p.checkLoss(o, before, after, of, errorf)
}

// checkLoss verifies a data loss that is reported as certain.
func (p *writeHistory) checkLoss(o incident.Outage, before, after *writableInterval, of string, errorf func(string, ...any)) {
	if !o.Loss.Certain {
		return
	}
	lost := 0
	for _, a := range p.acks {
		if a.n == before.n && a.at >= before.from && a.at < after.from && !after.firstWALTip.contains(a.record) {
			lost++
		}
	}
	all := !slices.ContainsFunc(p.intervals, func(s writableInterval) bool {
		// The old primary may have been restarted during the outage. Its crash recovery writes WAL, and can finish after
		// another member has taken over.
		isLateRestart := s.epoch != 0 && s.epoch == before.epoch && s.n != after.n
		return s.n == before.n && s.from >= before.from && (s.from < after.from || isLateRestart) && s.lastWALTip != nil &&
			!after.firstWALTip.contains(s.lastWALTip)
	})
	switch {
	case lost > 0 && o.Loss.Bytes == 0:
		errorf("%s %d acknowledged writes were lost: %s", of, lost, o.Loss.Text)
	case all && o.Loss.Bytes > 0:
		errorf("%s nothing was lost: %s", of, o.Loss.Text)
	}
}
