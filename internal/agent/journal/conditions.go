package journal

import (
	"slices"
	"time"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/cluster"
)

// conditions tracks the circumstances that explain why no failover took place.
type conditions struct {
	paused time.Time // start of the current pause
	silent time.Time // start of the current DCS outage
	here   []string  // the members present in the DCS
	away   map[string]time.Time
}

const (
	minRecordedOutage  = 3 * time.Second  // shorter DCS outages are not recorded
	minRecordedAbsence = 10 * time.Second // shorter absences, such as agent restarts, are not recorded
	maxAbsentMembers   = 100              // some members never return
)

// recordConditions records the start and end of a pause, DCS outages, and absences of members.
func (r *recorder) recordConditions(m Cycle) {
	now := m.date.Round(time.Millisecond)
	switch on := m.Dynamic.Pause; {
	case on && r.paused.IsZero():
		r.paused = now
		r.emit(events.Event{What: events.Paused, At: now})
	case !on && !r.paused.IsZero():
		r.emit(events.Event{What: events.Paused, Since: r.paused, At: now})
		r.paused = time.Time{}
	}
	switch {
	case m.Store.Failed && r.silent.IsZero():
		r.silent = now
	case !m.Store.Failed && !r.silent.IsZero():
		if now.Sub(r.silent) >= minRecordedOutage {
			r.emit(events.Event{What: events.DCSUnreachable, Since: r.silent, At: now})
		}
		r.silent = time.Time{}
	}
	if slices.ContainsFunc(m.Cluster.Members, func(o cluster.Member) bool { return o.Pgregent == "" }) {
		r.Patroni = now
	}
	if !m.Store.Failed {
		r.recordMembers(m.Cluster.Members, now)
	}
}

// recordMembers tracks which members are present and records those that return.
func (r *recorder) recordMembers(members []cluster.Member, now time.Time) {
	if slices.EqualFunc(r.here, members, func(name string, m cluster.Member) bool { return m.Name == name }) {
		return
	}
	were := r.here
	r.here = nil
	for _, m := range members {
		r.here = append(r.here, m.Name)
		if since, was := r.away[m.Name]; was && now.Sub(since) >= minRecordedAbsence {
			r.emit(events.Event{What: events.MemberAbsent, Other: m.Name, Since: since, At: now})
		}
		delete(r.away, m.Name)
	}
	if r.away == nil || len(r.away) >= maxAbsentMembers {
		r.away = map[string]time.Time{}
	}
	for _, name := range were {
		if !slices.Contains(r.here, name) {
			r.away[name] = now
		}
	}
}
