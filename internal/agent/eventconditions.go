package agent

import (
	"slices"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/events"
)

// conditions is what goes on around a node: it explains why nobody did anything.
type conditions struct {
	paused time.Time // since when the cluster is
	silent time.Time // since when the store does not answer
	here   []string  // the members that are there, as the store has them
	away   map[string]time.Time
}

const (
	minRecordedOutage  = 3 * time.Second  // the shortest silence of the store that is worth a word
	minRecordedAbsence = 10 * time.Second // ... and the shortest absence of a member: agents are restarted
	maxAbsentMembers   = 100              // members that may be away: some never come back
)

// recordConditions writes down when a pause begins and ends, and that the store did not answer for a while.
func (r *recorder) recordConditions(m cycleInput) {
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
			r.emit(events.Event{What: events.Silent, Since: r.silent, At: now})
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

// recordMembers looks who is there, and who is back.
func (r *recorder) recordMembers(members []cluster.Member, now time.Time) {
	if slices.EqualFunc(r.here, members, func(name string, m cluster.Member) bool { return m.Name == name }) {
		return
	}
	were := r.here
	r.here = nil
	for _, m := range members {
		r.here = append(r.here, m.Name)
		if since, was := r.away[m.Name]; was && now.Sub(since) >= minRecordedAbsence {
			r.emit(events.Event{What: events.Missed, Other: m.Name, Since: since, At: now})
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
