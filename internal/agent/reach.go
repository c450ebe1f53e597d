package agent

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/rest"
)

// reach finds out whether the members reach each other's REST API before they need it: in an election, and in failsafe
// mode. Nobody can tell of himself, behind a proxy or in a container, so another member asks, in the way that will
// count, and publishes what came of it. Who is not reached reads that, and shows it as a problem of his own.
type reach struct {
	*base
	peers *peers

	asking bool
	tried  map[string]try // by member
}

// try is how it went the last time.
type try struct {
	url   string
	at    time.Duration
	fails int // in a row
	why   string
	since time.Duration // of the first of them
	key   uint64        // the version of the member's key then
}

const (
	firstPause = time.Minute      // before a new member is asked: its program may serve the API last
	reachPause = 5 * time.Minute  // ... one that has answered
	retryPause = 10 * time.Second // ... one that has not
	reachFails = 2                // that count: it may just be starting
)

// tend shows what another member says of this one, and asks those that are due.
func (r *reach) tend(ctx context.Context) {
	r.show()
	now := r.host.Now()
	maps.DeleteFunc(r.tried, func(name string, t try) bool {
		m, ok := r.store.Member(name)
		return !ok || !r.watches(m) || m.APIURL != t.url
	})
	var due []cluster.Member
	for _, m := range r.store.Members {
		if now >= r.nextTry(m.Name) && r.watches(m) {
			due = append(due, m)
		}
	}
	if r.asking || len(due) == 0 {
		return
	}
	r.asking = true
	r.host.Go(func() {
		got := r.peers.ask(ctx, due)
		before := r.unreached()
		r.heard(due, got, now) // no turn relies on it, and none is needed while nothing changes
		if !maps.Equal(before, r.unreached()) {
			r.post(func() {})
		}
	})
}

func (r *reach) nextTry(member string) time.Duration {
	t, ok := r.tried[member]
	switch {
	case !ok:
		return r.store.Here[member] + firstPause
	case t.fails > 0:
		return t.at + retryPause
	}
	return t.at + reachPause
}

// watches says whether it is this member that asks m: the leader does, and the first of the others asks the leader. So
// a problem has one witness.
func (r *reach) watches(m cluster.Member) bool {
	able := func(o cluster.Member) bool { return o.Name != m.Name && o.Pgregent != "" }
	if m.Name == r.cfg.Name || m.Pgregent == "" || m.APIURL == "" || r.store.Leader.Name == "" {
		return false
	}
	if l, ok := r.store.Member(r.store.Leader.Name); ok && able(l) {
		return l.Name == r.cfg.Name
	}
	i := slices.IndexFunc(r.store.Members, able)
	return i >= 0 && r.store.Members[i].Name == r.cfg.Name
}

func (r *reach) heard(asked []cluster.Member, got []rest.Answer, at time.Duration) {
	r.asking = false
	for i, m := range asked {
		t := try{url: m.APIURL, at: at}
		if err := got[i].Err; err != nil {
			last := r.tried[m.Name]
			t.fails, t.why, t.since, t.key = last.fails+1, root(err).Error(), last.since, last.key
			if last.fails == 0 {
				t.since, t.key = at, m.Key.Version
			}
		}
		r.tried[m.Name] = t
	}
}

// unreached is what the others are told: why, by member.
func (r *reach) unreached() map[string]string {
	var all map[string]string
	for name, t := range r.tried {
		if t.fails >= reachFails && r.lives(name, t) {
			if all == nil {
				all = map[string]string{}
			}
			all[name] = t.why
		}
	}
	return all
}

// lives reports whether a member has given a sign of life since it was first asked in vain. One that was lost has no
// such problem, and may be in the store for minutes: on Kubernetes, a member's key outlives it for long.
func (r *reach) lives(name string, t try) bool {
	m, _ := r.store.Member(name)
	return m.Key.Version != t.key || name == r.store.Leader.Name && r.store.LeaseAt > t.since ||
		r.server.connected(name)
}

// show makes a problem of what another member says of this one.
func (r *reach) show() {
	text := ""
	for _, m := range r.store.Members {
		if why := m.Unreached[r.cfg.Name]; why != "" {
			text = fmt.Sprintf("%s does not reach the REST API of this node at %s (%s): so this node wins no election, and gives no promise in failsafe mode; see to it that rest.Handler is served there, that nothing is in the way, and that the address is right (restapi.connect_address; in Go Config.APIURL)",
				m.Name, r.cfg.APIURL, why)
			break
		}
	}
	r.problems.set("api", text)
}
