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

	"github.com/pgregent/pgregent/ha/api"
	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/sched"
)

// eventCache caches the members' events for repeated overviews. Only new events are fetched, and the incident report is
// rebuilt only if there are any.
type eventCache struct {
	byMember map[string]memberEvents // the values are immutable
	Changed  bool                    // since the last report
	Last     incidentReport
}

// memberEvents holds one member's events, oldest first.
type memberEvents struct {
	compressed packed
	recent     events.Lines // the events from since on, which are fetched again
	since      time.Time
}

// packed holds events compressed to about a tenth of their size.
type packed []byte

func pack(lines events.Lines) packed {
	var b bytes.Buffer
	w, _ := flate.NewWriter(&b, flate.BestSpeed) // The level is valid, and writes to a buffer cannot fail.
	_, _ = w.Write(lines)
	_ = w.Close()
	return bytes.Clone(b.Bytes())
}

func (p packed) lines() events.Lines {
	lines, _ := io.ReadAll(flate.NewReader(bytes.NewReader(p)))
	return lines
}

// eventSource is implemented by Peers that can fetch a member's events, such as rest.Client.
type eventSource interface {
	Events(ctx context.Context, apiURL string, since time.Time, newest int) (events.Lines, error)
}

const (
	// maxCachedEvents limits the events per member. That is typically months of events and a third of a megabyte.
	maxCachedEvents = 1000
	// eventOverlap is how far out of chronological order a member may record an event.
	eventOverlap = time.Minute
	// maxTimelineEvents is how many of the newest events a report uses. A thousand outages take less than 100 ms.
	maxTimelineEvents = 15_000
)

// incidentReport is the history reconstructed from the members' events.
type incidentReport struct {
	leaderships []events.Leadership
	outages     []events.Outage
	remarks     []events.Remark
}

// newIncidentReport builds a report from events in any order. It sorts all in place.
func newIncidentReport(all []events.Event, now time.Time) incidentReport {
	slices.SortStableFunc(all, func(a, b events.Event) int { return a.At.Compare(b.At) })
	cut := max(0, len(all)-maxTimelineEvents)
	leaderships, outages := events.Reconstruct(all[cut:], now)
	if cut > 0 && len(outages) > 1 { // The oldest entries may depend on events that were cut off.
		leaderships, outages = leaderships[:len(leaderships)-1], outages[:len(outages)-1]
	}
	return incidentReport{leaderships: append([]events.Leadership{}, leaderships...),
		outages: append([]events.Outage{}, outages...), remarks: events.Remarks(all, now)}
}

// leaderSince returns since when and why a member has been the leader, ignoring restarts. The time is zero if it is
// unknown.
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

// fetchEvents fetches the members' events concurrently, each within peerTimeout. It sets Events to a non-nil value in
// the answers of those that responded.
func (n *Node) fetchEvents(ctx context.Context, members []cluster.Member, answers []api.PollResult) {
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
	n.host.Await(context.WithoutCancel(ctx), sched.NoTimeout, func() bool { return left == 0 })
}

// memberEvents returns a member's events since the given time. The local ones are read from disk, without blocking the
// loop.
func (n *Node) memberEvents(ctx context.Context, m cluster.Member, since time.Time) (events.Lines, error) {
	if m.Name == n.cfg.Name {
		return sched.CallUserCode(ctx, n.host, 0, func() (events.Lines, error) { return n.Events(since, maxCachedEvents), nil })
	}
	if able, ok := n.peers.Peers.(eventSource); ok {
		return able.Events(ctx, m.APIURL, since, maxCachedEvents)
	}
	return nil, errors.ErrUnsupported
}

// cacheEvents merges newly fetched events into a member's cached ones.
func (n *Node) cacheEvents(member string, last memberEvents, got events.Lines) {
	if last.compressed != nil && bytes.Equal(last.recent, got) {
		return
	}
	now := n.host.Date()
	if sched.CallErr(n.host, func() error { return sched.RecoverPanic(func() error { last = last.merge(got, now); return nil }) }) == nil {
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

// setReport stores the report for the currently cached events.
func (m *eventCache) setReport(a incidentReport) { m.Last, m.Changed = a, false }

// clone returns a copy that may be read without the host's lock.
func (m *eventCache) clone() eventCache { return eventCache{byMember: maps.Clone(m.byMember)} }

// merge returns the newest events of r and got. It allows for a member whose clock was ahead at some point.
func (r memberEvents) merge(got events.Lines, now time.Time) (next memberEvents) {
	merged := slices.Concat(r.compressed.lines(), got)
	all := entries(merged)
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
	old := make(events.Lines, 0, len(merged))
	for _, e := range all {
		to := &old
		if !e.At.Before(next.since) {
			to = &next.recent
		}
		*to = append(append(*to, e.text...), '\n')
	}
	next.compressed = pack(old)
	return next
}

// all returns the cached events of all members.
func (m eventCache) all() (all []events.Event) {
	for _, name := range slices.Sorted(maps.Keys(m.byMember)) {
		all = append(all, m.byMember[name].compressed.lines().Parse()...)
		all = append(all, m.byMember[name].recent.Parse()...)
	}
	return all
}
