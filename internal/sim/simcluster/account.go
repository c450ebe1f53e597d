package simcluster

import (
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/ha/events"
	ha "github.com/pgregent/pgregent/internal/agent"
)

// past is what clients went through: who took writes when, and what was acknowledged. The account that the members give
// of it is compared with that.
type past struct {
	spells []spell
	acks   []ack
	late   []ack // what the store performed for agents that were dead by then
}

// spell is a time in which a server took writes.
type spell struct {
	n           *Node
	epoch       uint64
	from, until time.Duration // until 0: it goes on
	planned     bool          // it was stopped for another member to lead
	clean       bool          // ... in order, whyever
	acks        int           // how many writes were acknowledged
	tip         *record       // its WAL when it began
	last        *record       // ... and when it ended
}

// ack is an acknowledged commit.
type ack struct {
	at     time.Duration
	n      *Node
	record *record
}

func (p *past) opened(n *Node) {
	if !n.outside {
		p.spells = append(p.spells, spell{n: n, epoch: n.pg.epoch, from: n.w.now, tip: n.disk.tip})
	}
}

func (p *past) closed(n *Node) {
	for i := range p.spells {
		if s := &p.spells[i]; s.n == n && s.until == 0 {
			s.until, s.planned, s.last = n.w.now, n.pg.retired, n.disk.tip
		}
	}
}

// left is told when a server has ended, or what it left has written.
func (p *past) left(n *Node, ended bool) {
	for i := range slices.Backward(p.spells) {
		if s := &p.spells[i]; s.n == n {
			if s.until != 0 {
				s.last, s.clean = n.disk.tip, n.disk.clean && ended || s.clean
			}
			return
		}
	}
}

func (p *past) acknowledged(n *Node, r *record) {
	if n.outside {
		return
	}
	p.acks = append(p.acks, ack{n.w.now, n, r})
	for i := range slices.Backward(p.spells) {
		if p.spells[i].n == n {
			p.spells[i].acks++
			return
		}
	}
}

func (p *past) heard(a *agent) {
	if a.dead {
		p.late = append(p.late, ack{at: a.w.now, n: a.n})
	}
}

// Remembered is what all members remember, of those that are lost, too.
func (w *World) Remembered() (all []events.Event) {
	for _, n := range w.nodes {
		if a := n.agent; a != nil && a.node != nil {
			all = append(all, a.node.Events(time.Time{}, 0).Parse()...)
		} else {
			all = append(all, ha.EventsOn(files{n})...)
		}
	}
	return all
}

// Misstatements compares the account that the members give of their past with what was. It returns what is wrong, a
// sentence each, and how many outages were told of.
func (w *World) Misstatements(change func([]events.Leadership, []events.Outage)) (wrong []string, outages int) {
	if !slices.ContainsFunc(w.nodes, func(n *Node) bool { return n.agent != nil && n.agent.node != nil }) {
		return nil, 0 // nobody is there who could know of the last ones
	}
	leaders, all := events.Account(w.Remembered(), wallClock(w.now))
	if change != nil {
		change(leaders, all)
	}
	say := func(format string, args ...any) { wrong = append(wrong, fmt.Sprintf(format, args...)) }
	for _, l := range leaders {
		w.past.checkLeadership(l, say)
	}
	for _, o := range all {
		w.past.checkOutage(o, say)
	}
	return wrong, len(all)
}

// slack is how far a time may be off that is said to be seen.
const slack = 2500 * time.Millisecond

// startTime is how long a leader may take from the lease to the first write.
const startTime = 10 * time.Second

func since(t time.Time) time.Duration { return t.Sub(wallClock(0)) }

func near(a, b time.Duration) bool { return (a - b).Abs() <= slack }

// checkLeadership: the member took writes then, and nobody else.
func (p *past) checkLeadership(l events.Leadership, say func(string, ...any)) {
	from, until := since(l.From), time.Duration(1<<62)
	if !l.Until.IsZero() {
		until = since(l.Until)
	}
	began, ended := false, l.Until.IsZero()
	for _, s := range p.spells {
		if s.n.name != l.Member {
			continue
		}
		began = began || near(s.from, from) || s.from < from && (s.until == 0 || s.until > from) ||
			l.About && (s.from > from && s.from < from+startTime || s.until != 0 && near(s.until, from))
		ended = ended || s.until != 0 && near(s.until, until) ||
			l.Presumed && (s.from <= until+slack || l.About && s.from < until+startTime) &&
				(s.until == 0 || s.until >= until-slack)
	}
	ended = ended || l.Presumed && slices.ContainsFunc(p.late, func(a ack) bool {
		return a.n.name == l.Member && (a.at-until).Abs() < startTime // and nobody need have read it at once
	})
	if !began {
		say("%s did not take writes from %.3fs on", l.Member, from.Seconds())
	}
	if !ended {
		say("%s did not stop at %.3fs (presumed: %v)", l.Member, until.Seconds(), l.Presumed)
	}
	for _, a := range p.acks {
		if a.n.name != l.Member && a.at > from+slack && a.at < until-slack && !p.both(a.at) {
			say("%s acknowledged a write at %.3fs, in the leadership of %s from %.3fs to %.3fs", a.n.name, a.at.Seconds(),
				l.Member, from.Seconds(), until.Seconds())
			return
		}
	}
}

// both reports whether two servers took writes at a time: that is judged elsewhere (I1).
func (p *past) both(at time.Duration) bool {
	n := 0
	for _, s := range p.spells {
		if s.from <= at && (s.until == 0 || s.until >= at) {
			n++
		}
	}
	return n > 1
}

// ending is the spell that an outage ended with: the one of that member that began next to then; nil: there is none.
func (p *past) ending(o events.Outage, at time.Duration) (found *spell) {
	for i := range p.spells {
		late := slack / 10
		if p.spells[i].n.isPatroni { // whose times are whole seconds
			late = time.Second
		}
		if s := &p.spells[i]; s.n.name == o.To && (found == nil ||
			s.from < at+late && (s.from-at).Abs() < (found.from-at).Abs()) {
			found = s
		}
	}
	return found
}

// precedes is the spell before another one: the one that the account tells of, if nobody took writes after it, else the
// last one. Where no write was acknowledged, nobody has noticed.
func (p *past) precedes(after *spell, o events.Outage) (found *spell) {
	at, late := since(o.Began), slack
	if o.AtMost { // it may have begun to write later than others say
		late = startTime
	}
	for i := range slices.Backward(p.spells) {
		s := &p.spells[i]
		if s == after || after != nil && s.from >= after.from {
			continue
		}
		if s.n.name == o.From && s.from <= at+late && (s.until == 0 || s.until >= at-slack) &&
			(found == nil || s.until == 0 || found.from < s.until) {
			return s
		}
		if found == nil && s.acks > 0 {
			found = s
		}
	}
	return found
}

// checkOutage: nobody took writes then, and all else that is said of it.
func (p *past) checkOutage(o events.Outage, say func(string, ...any)) {
	from, until := since(o.Began), time.Duration(1<<62)
	if !o.Ended.IsZero() {
		until = since(o.Ended)
	}
	of := fmt.Sprintf("%s from %.3fs to %.3fs, %s to %s:", o.Kind, from.Seconds(), until.Seconds(), o.From, o.To)
	for _, a := range p.acks {
		if a.at > from+slack && a.at < until-slack && !o.AtMost {
			say("%s a write was acknowledged at %.3fs by %s", of, a.at.Seconds(), a.n.name)
			return
		}
	}
	after := p.ending(o, until)
	before := p.precedes(after, o)
	for o.AtMost && o.From != o.To && before != nil && before.n.name == o.To { // nobody remembers how often it began
		after = before
		before = p.precedes(after, o)
	}
	if o.Unknown > 0 && before != nil && since(o.Began) <= before.from {
		return // which is among those that are not known
	}
	if o.Patroni && before != nil && since(o.Began) <= before.from+time.Second {
		return // the same
	}
	if o.From == "" { // nobody knows
		return
	}
	if before == nil || before.n.name != o.From {
		say("%s it was not %s who took writes before", of, o.From)
		return
	}
	if o.To != "" && (after == nil || after.n.name != o.To) {
		say("%s it was not %s who took writes after", of, o.To)
		return
	}
	if !o.AtMost && !near(before.until, from) && !p.both(after.from) {
		say("%s it began at %.3fs", of, before.until.Seconds())
	}
	if after == nil {
		return
	}
	if !o.AtMost && !near(after.from, until) {
		say("%s it ended at %.3fs", of, after.from.Seconds())
	}
	orderly := before.planned || before.last != nil && before.clean
	if restart := before.n == after.n; restart != (o.Kind == events.KindRestart) ||
		o.Kind == events.KindSwitchover && !orderly ||
		o.Kind == events.KindFailover && before.planned && before.clean && !o.AtMost {
		say("%s planned: %v, in order: %v", of, before.planned, before.clean)
	}
	p.checkLoss(o, before, after, of, say)
}

// checkLoss: what is said to be known of lost commits is so.
func (p *past) checkLoss(o events.Outage, before, after *spell, of string, say func(string, ...any)) {
	if !o.Loss.Certain {
		return
	}
	lost := 0
	for _, a := range p.acks {
		if a.n == before.n && a.at >= before.from && a.at < after.from && !after.tip.holds(a.record) {
			lost++
		}
	}
	all := !slices.ContainsFunc(p.spells, func(s spell) bool { // it may have begun once more
		return s.n == before.n && s.from >= before.from && s.from < after.from && s.last != nil &&
			!after.tip.holds(s.last)
	})
	switch {
	case lost > 0 && o.Loss.Bytes == 0:
		say("%s %d acknowledged writes were lost: %s", of, lost, o.Loss.Text)
	case all && o.Loss.Bytes > 0:
		say("%s nothing was lost: %s", of, o.Loss.Text)
	}
}
