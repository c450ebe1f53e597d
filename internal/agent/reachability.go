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

// reachability finds out whether the members reach each other's REST API before they need it: in an election, and in failsafe
// mode. Nobody can tell of himself, behind a proxy or in a container, so another member asks, in the way that will
// count, and publishes what came of it. Who is not reached reads that, and shows it as a problem of his own.
type reachability struct {
	*base
	peers *peers

	asking bool
	tried  map[string]pollResult // by member
}

// pollResult is how it went the last time.
type pollResult struct {
	url   string
	at    time.Duration
	fails int // in a row
	why   string
	since time.Duration // of the first of them
	key   uint64        // the version of the member's key then
}

const (
	firstPollDelay        = time.Minute      // before a new member is asked: its program may serve the API last
	reachPollInterval     = 5 * time.Minute  // ... one that has answered
	reachRetryInterval    = 10 * time.Second // ... one that has not
	reachFailureThreshold = 2                // that count: it may just be starting
)

// reconcile shows what another member says of this one, and asks those that are due.
func (r *reachability) reconcile(ctx context.Context) {
	r.reportProblem()
	now := r.host.Now()
	maps.DeleteFunc(r.tried, func(name string, t pollResult) bool {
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
		r.recordResults(due, got, now) // no turn relies on it, and none is needed while nothing changes
		if !maps.Equal(before, r.unreached()) {
			r.post(func() {})
		}
	})
}

func (r *reachability) nextTry(member string) time.Duration {
	t, ok := r.tried[member]
	switch {
	case !ok:
		return r.store.PresentSince[member] + firstPollDelay
	case t.fails > 0:
		return t.at + reachRetryInterval
	}
	return t.at + reachPollInterval
}

// watches says whether it is this member that asks m: the leader does, and the first of the others asks the leader. So
// a problem has one witness.
func (r *reachability) watches(m cluster.Member) bool {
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

func (r *reachability) recordResults(asked []cluster.Member, got []rest.Answer, at time.Duration) {
	r.asking = false
	for i, m := range asked {
		t := pollResult{url: m.APIURL, at: at}
		if err := got[i].Err; err != nil {
			last := r.tried[m.Name]
			t.fails, t.why, t.since, t.key = last.fails+1, rootCause(err).Error(), last.since, last.key
			if last.fails == 0 {
				t.since, t.key = at, m.Key.Version
			}
		}
		r.tried[m.Name] = t
	}
}

// unreached is what the others are told: why, by member.
func (r *reachability) unreached() map[string]string {
	var all map[string]string
	for name, t := range r.tried {
		if t.fails >= reachFailureThreshold && r.isAlive(name, t) {
			if all == nil {
				all = map[string]string{}
			}
			all[name] = t.why
		}
	}
	return all
}

// isAlive reports whether a member has given a sign of life since it was first asked in vain. One that was lost has no
// such problem, and may be in the store for minutes: on Kubernetes, a member's key outlives it for long.
func (r *reachability) isAlive(name string, t pollResult) bool {
	m, _ := r.store.Member(name)
	return m.Key.Version != t.key || name == r.store.Leader.Name && r.store.LeaseAt > t.since ||
		r.server.connected(name)
}

// reportProblem makes a problem of what another member says of this one.
func (r *reachability) reportProblem() {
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
