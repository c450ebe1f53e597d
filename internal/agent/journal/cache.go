package journal

import (
	"bytes"
	"compress/flate"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/internal/diagnose/forecast"
	"github.com/pgregent/pgregent/internal/wire/eventlog"
)

// Cache caches the members' events for repeated overviews. Only new events are fetched, and the incident report is
// rebuilt only if there are any.
type Cache struct {
	byMember           map[string]memberEvents // the values are immutable
	ChangedSinceReport bool                    // events have been added since LastReport was built
	LastReport         forecast.History
}

// memberEvents holds one member's events, oldest first.
type memberEvents struct {
	olderCompressed compressedEvents
	recentLines     eventlog.Lines // the events from recentSince on, which are fetched again
	recentSince     time.Time
}

// compressedEvents holds events compressed to about a tenth of their size.
type compressedEvents []byte

func compressEvents(lines eventlog.Lines) compressedEvents {
	var b bytes.Buffer
	w, _ := flate.NewWriter(&b, flate.BestSpeed) // The level is valid, and writes to a buffer cannot fail.
	_, _ = w.Write(lines)
	_ = w.Close()
	return bytes.Clone(b.Bytes())
}

func (p compressedEvents) decompress() eventlog.Lines {
	lines, _ := io.ReadAll(flate.NewReader(bytes.NewReader(p)))
	return lines
}

const (
	// maxCachedEvents limits the events per member. That is typically months of events and a third of a megabyte.
	maxCachedEvents = 1000
	// maxEventDisorder is how far out of chronological order a member may record an event.
	maxEventDisorder = time.Minute
)

// Update fetches a member's new events and merges them into the cache. Other activities run while it merges.
func (m *Cache) Update(host sched.Host, member string,
	fetch func(since time.Time, newest int) (eventlog.Lines, error)) error {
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

// SetIncidentReport stores the report for the currently cached events.
func (m *Cache) SetIncidentReport(a forecast.History) { m.LastReport, m.ChangedSinceReport = a, false }

// Clone returns a copy that may be read without the host's lock.
func (m *Cache) Clone() Cache { return Cache{byMember: maps.Clone(m.byMember)} }

// merge returns the newest events of r and got. It allows for a member whose clock was ahead at some point.
func (r memberEvents) merge(got eventlog.Lines, now time.Time) (next memberEvents) {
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
	old := make(eventlog.Lines, 0, len(merged))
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
