package policy

import (
	"fmt"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/postgres/wal"
)

// A leader that was shut down in order says in its release where its WAL ends. Everything up to there may have been
// acknowledged, and all of it still exists: so it is given up by nobody's mere eagerness to lead.
//
// Safety (invariant I15): after such a release
//   - whoever has it all may take, the target first;
//   - who has less takes only when the last leader is gone, by the ordinary bounds of a failover, and in a transaction
//     that holds only while it still is; or when the last leader is here and had ample time to come back, by the same
//     bounds; or when an operator asks for a failover after it had some;
//   - the last leader itself has it all, and resumes when nobody else does.
//
// So a target that has stopped receiving, which nobody can see for certain before the leader is stopped, costs an
// outage of seconds and no commit.

// lacking is how many bytes of the last leader's WAL this node lacks, by the release; 0: none, or it did not say.
func lacking(v View) int64 { return lackingAt(v, v.Server.Branch.End.LSN) }

// lackingAt is the same of a member whose WAL ends there.
func lackingAt(v View, at wal.LSN) int64 {
	end := v.Lease.Note.End.LSN
	if v.Lease.Held || !v.Lease.Present || end <= at {
		return 0
	}
	return int64(end - at)
}

// handBack is the release of an epoch that is closed, and of which nothing runs. It says where the WAL ends, unless
// nobody is to wait for that: this node cannot lead, or its WAL has left the cluster's line, as when a Patroni member
// has led meanwhile, or another cluster that this one followed has gone another way.
func handBack(v View) Release {
	b, last := v.Server.Branch, v.Last
	switch {
	case RolledBack(v):
		return Release{Unable: true}
	case last.Kind == TaskDemote && last.Failed == "" && last.Ago < 30*time.Second:
		return Release{Target: last.Member, End: b.End}
	case v.Server.Incomplete != "":
		return Release{Unable: true}
	case v.Self.Yields != "" || offHistory(v.Cluster.History.Lines, b.History, b.End) != "" || leftLine(v) != "":
		return Release{Unable: true}
	}
	return Release{End: b.End}
}

// awaited is the last leader, when it is another member that can still come back with all of its WAL: its key is there,
// and says that it has data. Empty: it is lost, or it is this node, or it is here and has not come back for so long
// that it cannot: it may be tagged nofailover, or must not lead, or has data that it cannot use. In pause only an
// operator gives it up.
func awaited(v View, c Config) string {
	m, ok := v.Cluster.Member(v.Lease.Holder)
	if !ok || m.Name == v.Self.Name || m.Role == cluster.RoleUninitialized {
		return ""
	}
	if p, _ := peer(v, m.Name); p.RolledBack {
		return ""
	}
	had := v.releasedFor()
	if here := v.Lease.HolderHere; here > 0 { // one that was away has had no time yet
		had = min(had, here)
	}
	if !c.Dynamic.Pause && had > 2*(v.Lease.TTL+waitTarget(c)) { // later than one that yields comes back; see patient
		return ""
	}
	return m.Name
}

// releasedFor is how long ago the lease was released, as far as somebody could come back since: not in a pause, nor
// without the store.
func (v View) releasedFor() time.Duration {
	if v.CalmFor > 0 {
		return min(v.CalmFor, v.Lease.SeenFor)
	}
	return v.Lease.SeenFor
}

// resumes reports whether this node released the lease to another member after an orderly shutdown, and may have to go
// on itself.
func resumes(v View) bool {
	n := v.Lease.Note
	return v.Lease.Present && !v.Lease.Held && v.Lease.Holder == v.Self.Name && n.End.LSN != 0 && n.Target != "" &&
		n.Target != v.Self.Name
}

// awaitLast leaves the lease to the last leader, or to a target that is about to have it all.
func awaitLast(v View, last string) Decision {
	n := v.Lease.Note
	d := Decision{Reason: ReasonWaitTarget, Wake: lookSoon, Detail: fmt.Sprintf(
		"the WAL of %s ends at %v, this node's at %v: only a member that has it all may lead while %s is here; if it cannot come back, stop its agent, or ask for a failover",
		last, n.End, v.Server.Branch.End, last)}
	if n.Target == v.Self.Name && v.Lease.SeenFor < time.Second {
		d.Wake = 10 * time.Millisecond // the rest is on its way, and clients wait for it
	}
	return d
}

// notCarriedOut is why the request that a leader was stopped for has failed, when that leader takes the lease again.
func notCarriedOut(v View) string {
	if !resumes(v) {
		return ""
	}
	n := v.Lease.Note
	if p, ok := peer(v, n.Target); ok && p.Answered && p.End.LSN < n.End.LSN {
		return fmt.Sprintf("%s has received the WAL up to %v only, and that of %s ends at %v; %s goes on, and nothing is lost", n.Target, p.End, v.Self.Name, n.End, v.Self.Name)
	}
	return fmt.Sprintf("%s did not take over; %s goes on", n.Target, v.Self.Name)
}

// givesUp says what a take gives up, for the log and for people; empty: nothing that is known.
func givesUp(v View) string {
	lag := max(lacking(v), lagBehind(v, v.Server.Branch.End.LSN))
	if lag == 0 {
		return ""
	}
	return fmt.Sprintf("; this gives up %d bytes of WAL that the last leader had and this node has not", lag)
}
