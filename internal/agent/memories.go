package agent

import (
	"bytes"
	"compress/flate"
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/ha/rest"
)

// memories are what the members have told of their past, for who looks at it again and again: only what is new is asked
// for, and an account is made only when there is something new.
type memories struct {
	of   map[string]recollection // by member; those in it are never changed
	News bool                    // since the last account
	Last account
}

// recollection is what one member has told, oldest first.
type recollection struct {
	old    packed
	recent events.Lines // from since on, which is asked for again
	since  time.Time
}

// packed are events in a tenth of the memory that their lines take.
type packed []byte

func pack(lines events.Lines) packed {
	var b bytes.Buffer
	w, _ := flate.NewWriter(&b, flate.BestSpeed) // the level is a valid one, and a buffer takes everything
	_, _ = w.Write(lines)
	_ = w.Close()
	return bytes.Clone(b.Bytes())
}

func (p packed) lines() events.Lines {
	lines, _ := io.ReadAll(flate.NewReader(bytes.NewReader(p)))
	return lines
}

// rememberers are Peers that can be asked for what they remember, as rest.Client can.
type rememberers interface {
	Events(ctx context.Context, apiURL string, since time.Time, newest int) (events.Lines, error)
}

const (
	// memoriesKept bounds what is kept of one member: it is months of them, and a third of a megabyte.
	memoriesKept = 1000
	// memoriesLate is how much earlier than others an event may have been that is told later.
	memoriesLate = time.Minute
	// accountEvents are as many events as an account is made of: the newest ones. It takes less than a tenth of a
	// second for a thousand outages.
	accountEvents = 15_000
)

// account is one of the past.
type account struct {
	leaderships []events.Leadership
	outages     []events.Outage
	remarks     []events.Remark
}

// accountOf makes one of all that is remembered, in any order. It sorts that.
func accountOf(all []events.Event, now time.Time) account {
	slices.SortStableFunc(all, func(a, b events.Event) int { return a.At.Compare(b.At) })
	cut := max(0, len(all)-accountEvents)
	leaderships, outages := events.Account(all[cut:], now)
	if cut > 0 && len(outages) > 1 { // what the oldest ones rest on may be missing
		leaderships, outages = leaderships[:len(leaderships)-1], outages[:len(outages)-1]
	}
	return account{leaderships: append([]events.Leadership{}, leaderships...),
		outages: append([]events.Outage{}, outages...), remarks: events.Remarks(all, now)}
}

// reign is since when a member has led, and why it does. A restart does not end that. Zero: nobody remembers.
func (a account) reign(leader string) (since time.Time, why string) {
	for i, l := range a.leaderships {
		if l.Member != leader || i == 0 && !l.Until.IsZero() {
			break
		}
		since = l.From
	}
	for _, o := range a.outages {
		if o.To == leader && o.Ended.Equal(since) {
			why = o.Why
		}
	}
	return since, why
}

// recall asks members for what they remember, each for as long as for its status, and says in their answers who has
// told something.
func (n *Node) recall(ctx context.Context, members []cluster.Member, answers []rest.Answer) {
	left := 0
	for i := range answers {
		a := &answers[i]
		at := slices.IndexFunc(members, func(m cluster.Member) bool { return m.Name == a.Member })
		if a.Err != nil || a.Status.Pgregent == nil || at < 0 {
			continue
		}
		left++
		n.host.Go(func() {
			call, cancel := n.host.Within(ctx, askLimit)
			defer cancel()
			last := n.memories.by(a.Member)
			if got, err := n.remembered(call, members[at], last.since); err == nil {
				a.Events = []events.Event{}
				n.hear(a.Member, last, got)
			}
			left--
		})
	}
	n.host.Await(context.WithoutCancel(ctx), forever, func() bool { return left == 0 })
}

// remembered is what a member remembers from a time on. This one has it on its disk, which may hang: the loop does not
// wait for that.
func (n *Node) remembered(ctx context.Context, m cluster.Member, since time.Time) (events.Lines, error) {
	if m.Name == n.cfg.Name {
		return theirs(ctx, n.host, 0, func() (events.Lines, error) { return n.Events(since, memoriesKept), nil })
	}
	if able, ok := n.peers.Peers.(rememberers); ok {
		return able.Events(ctx, m.APIURL, since, memoriesKept)
	}
	return nil, errors.ErrUnsupported
}

// hear takes what a member tells, from the time on from which it was asked.
func (n *Node) hear(member string, last recollection, got events.Lines) {
	if last.old != nil && bytes.Equal(last.recent, got) {
		return
	}
	now := n.host.Date()
	if tried(n.host, func() error { return caught(func() error { last = last.and(got, now); return nil }) }) == nil {
		n.memories.keep(member, last)
	}
}

func (m *memories) by(member string) recollection { return m.of[member] }

func (m *memories) keep(member string, r recollection) {
	if m.of == nil {
		m.of = map[string]recollection{}
	}
	m.of[member], m.News = r, true
}

// tell keeps an account of all that is remembered.
func (m *memories) tell(a account) { m.Last, m.News = a, false }

// copied may be read beside the node.
func (m *memories) copied() memories { return memories{of: maps.Clone(m.of)} }

// and is the newest of what a member has told by now. Its clock may have been ahead once.
func (r recollection) and(got events.Lines, now time.Time) (next recollection) {
	told := slices.Concat(r.old.lines(), got)
	all := entries(told)
	all = all[max(0, len(all)-memoriesKept):]
	newest := time.Time{}
	for _, e := range all {
		if e.At.After(newest) && !e.At.After(now) {
			newest = e.At
		}
	}
	if !newest.IsZero() {
		next.since = newest.Add(-memoriesLate)
	}
	old := make(events.Lines, 0, len(told))
	for _, e := range all {
		to := &old
		if !e.At.Before(next.since) {
			to = &next.recent
		}
		*to = append(append(*to, e.text...), '\n')
	}
	next.old = pack(old)
	return next
}

// all are the events that the members have told.
func (m memories) all() (all []events.Event) {
	for _, name := range slices.Sorted(maps.Keys(m.of)) {
		all = append(all, m.of[name].old.lines().Parse()...)
		all = append(all, m.of[name].recent.Parse()...)
	}
	return all
}
