package incident

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/wire/eventlog"
)

// Kinds of incidents.
const (
	KindEventsMissing = "events-missing" // a member's events are missing; only other members' events cover that time
	KindDCSOutage     = "dcs-outage"     // members could not reach the DCS
	KindPaused        = "paused"         // the cluster was paused
	KindMemberAbsent  = "absent"         // a member had no key in the DCS
)

// Incident describes a notable interval that is not itself an outage.
type Incident struct {
	Kind    string    `json:"kind"`
	Members []string  `json:"members,omitempty"` // the affected members, sorted; empty for the whole cluster
	From    time.Time `json:"from,omitzero"`     // zero means from the beginning
	Until   time.Time `json:"until,omitzero"`    // zero if ongoing
	Text    string    `json:"text"`              // the incident as a sentence
}

// Find returns the incidents derived from the events of all members, newest first.
func Find(all []events.Event, now time.Time) (incidents []Incident) {
	var relevant []events.Event
	for _, e := range all {
		if slices.Contains([]string{events.LogGap, events.DCSUnreachable, events.Paused, events.Started, eventlog.MemberAbsent}, e.Kind) {
			relevant = append(relevant, e)
		}
	}
	h := newHistory(relevant, now)
	for _, e := range h.logGaps {
		when := "before " + formatDateTime(e.At)
		if !e.Since.IsZero() {
			when = formatInterval(e.Since, e.At)
		}
		incidents = append(incidents, Incident{Kind: KindEventsMissing, Members: []string{e.Member}, From: e.Since, Until: e.At,
			Text: fmt.Sprintf("the events of %s %s are lost or corrupt, so this report may be incomplete", e.Member, when)})
	}
	for _, a := range h.findMemberAbsences() {
		// A member's key outlives the member until it expires, so the DCS does not show when the member failed.
		a.Text = fmt.Sprintf("%s was absent from the DCS %s; it may have been down earlier", a.Members[0], formatInterval(a.From, a.Until))
		incidents = append(incidents, a)
	}
	for _, s := range h.dcsIncidents {
		s.Text = fmt.Sprintf("%s could not reach the DCS %s", strings.Join(s.Members, ", "), formatInterval(s.From, s.Until))
		incidents = append(incidents, s)
	}
	for _, p := range h.pauseIncidents {
		p.Text = "the cluster was paused " + formatInterval(p.From, p.Until)
		if p.Until.IsZero() {
			p.Text = "the cluster has been paused since " + formatDateTime(p.From)
		}
		incidents = append(incidents, p)
	}
	slices.SortStableFunc(incidents, func(a, b Incident) int { return b.endTime(now).Compare(a.endTime(now)) })
	return incidents
}

func formatDateTime(t time.Time) string { return t.Format("2006-01-02 15:04:05 MST") }

func formatInterval(from, until time.Time) string {
	return "from " + formatDateTime(from) + " to " + formatDateTime(until)
}

func (r Incident) endTime(now time.Time) time.Time {
	if r.Until.IsZero() {
		return now
	}
	return r.Until
}

// overlap returns how much of the given interval r covers.
func (r Incident) overlap(from, until time.Time) time.Duration {
	if r.From.After(from) {
		from = r.From
	}
	if end := r.endTime(until); end.Before(until) {
		until = end
	}
	return max(until.Sub(from), 0)
}

// findLogGap returns an event that marks a gap in member's log between from and to, or nil.
func (h *history) findLogGap(member string, from, to time.Time) *events.Event {
	for _, e := range h.logGaps {
		if e.Member == member && e.At.After(from) && e.Since.Before(to) {
			return e
		}
	}
	return nil
}

// dcsOutageTolerance is how far apart members may notice the start or the end of the same DCS outage.
const dcsOutageTolerance = 5 * time.Second

// findDCSOutages returns the intervals in which members could not reach the DCS. Only intervals with about the same
// start and end are merged. Otherwise a member that was cut off for longer would extend the outage of all others.
func (h *history) findDCSOutages() (all []Incident) {
	recent := 0 // The incidents before this index ended too early to match any further event.
	for e := range h.eventsOfKind(events.DCSUnreachable) {
		for recent < len(all) && e.At.Sub(all[recent].Until) > dcsOutageTolerance {
			recent++
		}
		i := slices.IndexFunc(all[recent:], func(r Incident) bool {
			difference := max(e.Since.Sub(r.From).Abs(), e.At.Sub(r.Until).Abs())
			return r.Until.After(e.Since) && difference <= dcsOutageTolerance
		})
		if i < 0 {
			all = append(all, Incident{Kind: KindDCSOutage, Members: []string{e.Member}, From: e.Since, Until: e.At})
			continue
		}
		r := &all[recent+i]
		r.Until = e.At
		if e.Since.Before(r.From) {
			r.From = e.Since
		}
		if at, known := slices.BinarySearch(r.Members, e.Member); !known {
			r.Members = slices.Insert(r.Members, at, e.Member)
		}
	}
	return all
}

// findMemberAbsences returns the intervals in which a member was absent. Overlapping reports about one member are merged.
func (h *history) findMemberAbsences() (all []Incident) {
	for e := range h.eventsOfKind(eventlog.MemberAbsent) {
		i := len(all) - 1
		for i >= 0 && all[i].Members[0] != e.Other {
			i--
		}
		switch {
		case i < 0 || !all[i].Until.After(e.Since):
			all = append(all, Incident{Kind: KindMemberAbsent, Members: []string{e.Other}, From: e.Since, Until: e.At})
		case e.Since.Before(all[i].From):
			all[i].From = e.Since
		}
	}
	return all
}

// maxClockSkew is the assumed bound on the difference between members' clocks.
const maxClockSkew = 2 * time.Second

// findPauses returns the intervals in which the cluster was paused. Each member records the start and the end of a
// pause, and records the start again after its agent restarts.
func (h *history) findPauses() (all []Incident) {
	open := map[string]bool{} // members that recorded the start of the latest pause but not its end
	for e := range h.eventsOfKind(events.Paused, events.Started) {
		i := len(all) - 1
		on := i >= 0 && all[i].Until.IsZero()
		switch {
		case e.Kind == events.Started:
			if delete(open, e.Member); on && len(open) == 0 {
				// The pause is reopened below if the member records it again.
				all[i].Until = e.At
			}
		case !e.Since.IsZero():
			if clear(open); on {
				all[i].Until = e.At
			}
		case i >= 0 && !on && e.At.Sub(all[i].Until) < maxClockSkew && e.At.After(all[i].From):
			all[i].Until, open[e.Member] = time.Time{}, true
		default:
			if open[e.Member] = true; !on {
				all = append(all, Incident{Kind: KindPaused, From: e.At})
			}
		}
	}
	return all
}

// describePausesAndDCSOutages returns a clause about the pauses and DCS outages that were recorded during an outage.
func (h *history) describePausesAndDCSOutages(from, until time.Time) (text string) {
	for _, p := range h.pauseIncidents {
		if p.overlap(from, until) >= outageMargin {
			text += "; the cluster was paused " + p.timeRange() + ", which disables automatic restart and failover"
		}
	}
	for _, s := range h.dcsIncidents {
		if s.overlap(from.Add(-outageMargin), until) >= outageMargin {
			text += fmt.Sprintf("; %s could not reach the DCS %s", strings.Join(s.Members, ", "), s.timeRange())
		}
	}
	return text
}

func (r Incident) timeRange() string {
	if r.Until.IsZero() {
		return "from " + formatTimeOfDay(r.From) + " until now"
	}
	return "from " + formatTimeOfDay(r.From) + " to " + formatTimeOfDay(r.Until)
}
