package agent

import (
	"fmt"
	"time"

	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/problem"
)

// duplicateMember detects another node that runs under this node's name. Run finds such a node through its REST API. If
// that is not served, both nodes write the member key, and replicas and clients alternate between them.
type duplicateMember struct {
	version uint64        // of its last write to this member's key
	writes  int           // number of its writes
	at      time.Duration // time of the last one
}

const (
	duplicateThreshold = 3           // fewer may be delayed writes from an earlier session
	duplicateRetention = time.Minute // the problem is cleared after this long without a write
)

// detectDuplicate checks whether another session has overwritten the member key that this node wrote.
func (t *publisher) detectDuplicate(m cluster.Member, session string) {
	r, now := &t.duplicate, t.host.Now()
	switch ownVersion, wrote := t.keys[cluster.MembersPrefix+t.self.Name]; {
	case wrote && ownVersion.Session == session && m.Session != "" && m.Session != session && m.Key.Version != r.version:
		r.version, r.writes, r.at = m.Key.Version, r.writes+1, now
		if r.writes >= duplicateThreshold {
			t.problems.Set(problem.DuplicateMember,
				fmt.Sprintf("another node, with PostgreSQL at %s, also runs as member %s of %s", m.ConnURL, t.self.Name, t.self.Scope),
				"stop one of the two nodes and give it another name")
		}
	case r.writes > 0 && now-r.at >= duplicateRetention:
		*r = duplicateMember{}
		t.problems.Clear(problem.DuplicateMember)
	}
}
