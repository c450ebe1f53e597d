package journal

import (
	"bytes"
	"compress/flate"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/sched"
)

// Cache caches the members' events for repeated overviews. Only new events are fetched, and the incident report is
// rebuilt only if there are any.
type Cache struct {
	byMember           map[string]memberEvents // the values are immutable
	ChangedSinceReport bool                    // since the last report
	LastReport         Report
}

// memberEvents holds one member's events, oldest first.
type memberEvents struct {
	olderCompressed compressedEvents
	recentLines     events.Lines // the events from recentSince on, which are fetched again
	recentSince     time.Time
}

// compressedEvents holds events compressed to about a tenth of their size.
type compressedEvents []byte

func compressEvents(lines events.Lines) compressedEvents {
	var b bytes.Buffer
	w, _ := flate.NewWriter(&b, flate.BestSpeed) // The level is valid, and writes to a buffer cannot fail.
	_, _ = w.Write(lines)
	_ = w.Close()
	return bytes.Clone(b.Bytes())
}

func (p compressedEvents) decompress() events.Lines {
	lines, _ := io.ReadAll(flate.NewReader(bytes.NewReader(p)))
	return lines
}

const (
	// maxCachedEvents limits the events per member. That is typically months of events and a third of a megabyte.
	maxCachedEvents = 1000
	// maxEventDisorder is how far out of chronological order a member may record an event.
	maxEventDisorder = time.Minute
	// maxTimelineEvents is how many of the newest events a report uses. A thousand outages take less than 100 ms.
	maxTimelineEvents = 15_000
)

// Report is the history reconstructed from the members' events.
type Report struct {
	Leaderships []events.Leadership
	Outages     []events.Outage
	Incidents   []events.Incident
}

// NewReport builds a report from events in any order. It sorts all in place.
func NewReport(all []events.Event, now time.Time) Report {
	slices.SortStableFunc(all, func(a, b events.Event) int { return a.At.Compare(b.At) })
	cut := max(0, len(all)-maxTimelineEvents)
	leaderships, outages := events.Reconstruct(all[cut:], now)
	if cut > 0 && len(outages) > 1 { // The oldest entries may depend on events that were cut off.
		leaderships, outages = leaderships[:len(leaderships)-1], outages[:len(outages)-1]
	}
	return Report{Leaderships: append([]events.Leadership{}, leaderships...),
		Outages: append([]events.Outage{}, outages...), Incidents: events.Incidents(all, now)}
}

// LeaderSince returns since when and why a member has been the leader, ignoring restarts. The time is zero if it is
// unknown.
func (a Report) LeaderSince(leader string) (since time.Time, why string) {
	for i, l := range a.Leaderships {
		if l.Member != leader || i == 0 && !l.Until.IsZero() {
			break
		}
		since = l.From
	}
	for _, o := range a.Outages {
		if o.To == leader && o.Ended.Add(-time.Duration(o.StandbyWait)).Equal(since) {
			why = o.Why
		}
	}
	return since, why
}

// Update fetches a member's new events and merges them into the cache. It yields the host while it merges.
func (m *Cache) Update(host sched.Host, member string,
	fetch func(since time.Time, newest int) (events.Lines, error)) error {
	last := m.byMember[member]
	got, err := fetch(last.recentSince, maxCachedEvents)
	if err != nil || last.olderCompressed != nil && bytes.Equal(last.recentLines, got) {
		return err
	}
	now := host.Date()
	merge := func() error { last = last.merge(got, now); return nil }
	if sched.CallErr(host, func() error { return sched.RecoverPanic(merge) }) == nil {
		m.put(member, last)
	}
	return nil
}

func (m *Cache) put(member string, r memberEvents) {
	if m.byMember == nil {
		m.byMember = map[string]memberEvents{}
	}
	m.byMember[member], m.ChangedSinceReport = r, true
}

// SetReport stores the report for the currently cached events.
func (m *Cache) SetReport(a Report) { m.LastReport, m.ChangedSinceReport = a, false }

// Clone returns a copy that may be read without the host's lock.
func (m *Cache) Clone() Cache { return Cache{byMember: maps.Clone(m.byMember)} }

// merge returns the newest events of r and got. It allows for a member whose clock was ahead at some point.
func (r memberEvents) merge(got events.Lines, now time.Time) (next memberEvents) {
	merged := slices.Concat(r.olderCompressed.decompress(), got)
	all := parseEntries(merged)
	all = all[max(0, len(all)-maxCachedEvents):]
	newest := time.Time{}
	for _, e := range all {
		if e.At.After(newest) && !e.At.After(now) {
			newest = e.At
		}
	}
	if !newest.IsZero() {
		next.recentSince = newest.Add(-maxEventDisorder)
	}
	old := make(events.Lines, 0, len(merged))
	for _, e := range all {
		to := &old
		if !e.At.Before(next.recentSince) {
			to = &next.recentLines
		}
		*to = append(append(*to, e.text...), '\n')
	}
	next.olderCompressed = compressEvents(old)
	return next
}

// AllEvents returns the cached events of all members.
func (m Cache) AllEvents() (all []events.Event) {
	for _, name := range slices.Sorted(maps.Keys(m.byMember)) {
		all = append(all, m.byMember[name].olderCompressed.decompress().Parse()...)
		all = append(all, m.byMember[name].recentLines.Parse()...)
	}
	return all
}
