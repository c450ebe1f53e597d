package agent

import (
	"fmt"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
)

// duplicateMember is another node under this one's name. Run finds one by its REST API. Where that is not served, both write the
// member's key, which leads replicas and clients to one and then to the other.
type duplicateMember struct {
	version uint64        // of the last value of our key that it wrote
	times   int           // how many those were
	at      time.Duration // when that was
}

const (
	duplicateThreshold = 3           // that are no accident: a request of an earlier session of ours may be performed late
	duplicateRetention = time.Minute // without another one, it is gone
)

// detectDuplicate looks who has written this member's key, which it wrote in the session before.
func (t *publisher) detectDuplicate(m cluster.Member, session string) {
	const subject = "name"
	r, now := &t.duplicate, t.host.Now()
	switch ours, wrote := t.keys[cluster.MembersPrefix+t.cfg.Name]; {
	case wrote && ours.Session == session && m.Session != "" && m.Session != session && m.Key.Version != r.version:
		r.version, r.times, r.at = m.Key.Version, r.times+1, now
		if r.times >= duplicateThreshold {
			t.common.problems.set(subject, fmt.Sprintf("two nodes run as member %s of %s: this one, and one whose PostgreSQL is at %s; stop one of them, and give it another name",
				t.cfg.Name, t.cfg.Scope, m.ConnURL))
		}
	case r.times > 0 && now-r.at >= duplicateRetention:
		*r = duplicateMember{}
		t.common.problems.set(subject, "")
	}
}
