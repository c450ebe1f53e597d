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

// eventCache are what the members have told of their past, for who looks at it again and again: only what is new is asked
// for, and an account is made only when there is something new.
type eventCache struct {
	byMember map[string]memberEvents // by member; those in it are never changed
	Changed  bool                    // since the last account
	Last     incidentReport
}

// memberEvents is what one member has told, oldest first.
type memberEvents struct {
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

// eventSource are Peers that can be asked for what they remember, as rest.Client can.
type eventSource interface {
	Events(ctx context.Context, apiURL string, since time.Time, newest int) (events.Lines, error)
}

const (
	// maxCachedEvents bounds what is kept of one member: it is months of them, and a third of a megabyte.
	maxCachedEvents = 1000
	// eventOverlap is how much earlier than others an event may have been that is told later.
	eventOverlap = time.Minute
	// maxTimelineEvents are as many events as an account is made of: the newest ones. It takes less than a tenth of a
	// second for a thousand outages.
	maxTimelineEvents = 15_000
)

// incidentReport is one of the past.
type incidentReport struct {
	leaderships []events.Leadership
	outages     []events.Outage
	remarks     []events.Remark
}

// newIncidentReport makes one of all that is remembered, in any order. It sorts that.
func newIncidentReport(all []events.Event, now time.Time) incidentReport {
	slices.SortStableFunc(all, func(a, b events.Event) int { return a.At.Compare(b.At) })
	cut := max(0, len(all)-maxTimelineEvents)
	leaderships, outages := events.Account(all[cut:], now)
	if cut > 0 && len(outages) > 1 { // what the oldest ones rest on may be missing
		leaderships, outages = leaderships[:len(leaderships)-1], outages[:len(outages)-1]
	}
	return incidentReport{leaderships: append([]events.Leadership{}, leaderships...),
		outages: append([]events.Outage{}, outages...), remarks: events.Remarks(all, now)}
}

// leaderSince is since when a member has led, and why it does. A restart does not end that. Zero: nobody remembers.
func (a incidentReport) leaderSince(leader string) (since time.Time, why string) {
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

// fetchEvents asks members for what they remember, each for as long as for its status, and says in their answers who has
// told something.
func (n *Node) fetchEvents(ctx context.Context, members []cluster.Member, answers []rest.Answer) {
	left := 0
	for i := range answers {
		a := &answers[i]
		at := slices.IndexFunc(members, func(m cluster.Member) bool { return m.Name == a.Member })
		if a.Err != nil || a.Status.Pgregent == nil || at < 0 {
			continue
		}
		left++
		n.host.Go(func() {
			call, cancel := n.host.Within(ctx, peerTimeout)
			defer cancel()
			last := n.eventCache.get(a.Member)
			if got, err := n.memberEvents(call, members[at], last.since); err == nil {
				a.Events = []events.Event{}
				n.cacheEvents(a.Member, last, got)
			}
			left--
		})
	}
	n.host.Await(context.WithoutCancel(ctx), noTimeout, func() bool { return left == 0 })
}

// memberEvents is what a member remembers from a time on. This one has it on its disk, which may hang: the loop does not
// wait for that.
func (n *Node) memberEvents(ctx context.Context, m cluster.Member, since time.Time) (events.Lines, error) {
	if m.Name == n.cfg.Name {
		return callUserCode(ctx, n.host, 0, func() (events.Lines, error) { return n.Events(since, maxCachedEvents), nil })
	}
	if able, ok := n.peers.Peers.(eventSource); ok {
		return able.Events(ctx, m.APIURL, since, maxCachedEvents)
	}
	return nil, errors.ErrUnsupported
}

// cacheEvents takes what a member tells, from the time on from which it was asked.
func (n *Node) cacheEvents(member string, last memberEvents, got events.Lines) {
	if last.old != nil && bytes.Equal(last.recent, got) {
		return
	}
	now := n.host.Date()
	if callErr(n.host, func() error { return recoverPanic(func() error { last = last.merge(got, now); return nil }) }) == nil {
		n.eventCache.put(member, last)
	}
}

func (m *eventCache) get(member string) memberEvents { return m.byMember[member] }

func (m *eventCache) put(member string, r memberEvents) {
	if m.byMember == nil {
		m.byMember = map[string]memberEvents{}
	}
	m.byMember[member], m.Changed = r, true
}

// setReport keeps an account of all that is remembered.
func (m *eventCache) setReport(a incidentReport) { m.Last, m.Changed = a, false }

// clone may be read beside the node.
func (m *eventCache) clone() eventCache { return eventCache{byMember: maps.Clone(m.byMember)} }

// merge is the newest of what a member has told by now. Its clock may have been ahead once.
func (r memberEvents) merge(got events.Lines, now time.Time) (next memberEvents) {
	told := slices.Concat(r.old.lines(), got)
	all := entries(told)
	all = all[max(0, len(all)-maxCachedEvents):]
	newest := time.Time{}
	for _, e := range all {
		if e.At.After(newest) && !e.At.After(now) {
			newest = e.At
		}
	}
	if !newest.IsZero() {
		next.since = newest.Add(-eventOverlap)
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
func (m eventCache) all() (all []events.Event) {
	for _, name := range slices.Sorted(maps.Keys(m.byMember)) {
		all = append(all, m.byMember[name].old.lines().Parse()...)
		all = append(all, m.byMember[name].recent.Parse()...)
	}
	return all
}
