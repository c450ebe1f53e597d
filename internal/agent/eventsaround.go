package agent

import (
	"slices"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/events"
)

// weather is what goes on around a node: it explains why nobody did anything.
type weather struct {
	paused time.Time // since when the cluster is
	silent time.Time // since when the store does not answer
	here   []string  // the members that are there, as the store has them
	away   map[string]time.Time
}

const (
	silenceTold = 3 * time.Second  // the shortest silence of the store that is worth a word
	awayTold    = 10 * time.Second // ... and the shortest absence of a member: agents are restarted
	awayKept    = 100              // members that may be away: some never come back
)

// notice writes down when a pause begins and ends, and that the store did not answer for a while.
func (r *recorder) notice(m moment) {
	now := m.date.Round(time.Millisecond)
	switch on := m.Dynamic.Pause; {
	case on && r.paused.IsZero():
		r.paused = now
		r.tell(events.Event{What: events.Paused, At: now})
	case !on && !r.paused.IsZero():
		r.tell(events.Event{What: events.Paused, Since: r.paused, At: now})
		r.paused = time.Time{}
	}
	switch {
	case m.Store.Failed && r.silent.IsZero():
		r.silent = now
	case !m.Store.Failed && !r.silent.IsZero():
		if now.Sub(r.silent) >= silenceTold {
			r.tell(events.Event{What: events.Silent, Since: r.silent, At: now})
		}
		r.silent = time.Time{}
	}
	if slices.ContainsFunc(m.Cluster.Members, func(o cluster.Member) bool { return o.Pgregent == "" }) {
		r.Patroni = now
	}
	if !m.Store.Failed {
		r.roll(m.Cluster.Members, now)
	}
}

// roll looks who is there, and who is back.
func (r *recorder) roll(members []cluster.Member, now time.Time) {
	if slices.EqualFunc(r.here, members, func(name string, m cluster.Member) bool { return m.Name == name }) {
		return
	}
	were := r.here
	r.here = nil
	for _, m := range members {
		r.here = append(r.here, m.Name)
		if since, was := r.away[m.Name]; was && now.Sub(since) >= awayTold {
			r.tell(events.Event{What: events.Missed, Other: m.Name, Since: since, At: now})
		}
		delete(r.away, m.Name)
	}
	if r.away == nil || len(r.away) >= awayKept {
		r.away = map[string]time.Time{}
	}
	for _, name := range were {
		if !slices.Contains(r.here, name) {
			r.away[name] = now
		}
	}
}
