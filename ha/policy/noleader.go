package policy

import (
	"fmt"
	"slices"
	"time"
)

// noLeader decides while nobody leads an initialised cluster: whether this node is the one to take the lease, and until
// then what keeps it ready.
func noLeader(v View, c Config) Decision {
	if d, ok := prepare(v, c); ok {
		return d
	}
	if (v.Server.Data == DataEmpty || v.Server.Data == DataInterrupted) && v.Self.Restores &&
		v.Cluster.Initialize.Valid() {
		// It cannot lead by itself then, but where nobody else can have data: see restored.
		return attempt(v, TaskClone, Decision{Reason: ReasonCloning, Wake: lookSoon,
			Detail: "nobody leads, and this node has no data: getting it from a backup"}, Clone{})
	}
	if RolledBack(v) && (!v.Server.Restore.Here || v.Server.Process == ProcessNone) {
		return rolledBack(v, c)
	}
	if v.Server.Restore.Here {
		return restored(v, c)
	}
	overrule := decided(v, c)
	targeted := !v.Lease.Held && v.Lease.Note.Target == v.Self.Name && lacking(v) == 0
	if last := awaited(v, c); lacking(v) > 0 && last != "" && !overrule {
		return awaitLast(v, last)
	}
	if why := whyNotSelf(v, c, overrule || targeted || resumes(v)); why != "" {
		return stayOut(v, ReasonNotEligible, "nobody leads, and this node cannot: "+why)
	}
	if !v.Lease.mayTake() {
		return waitForLease(v)
	}
	if targeted {
		return take(v, "the lease was released for this node")
	}
	if d, ok := leaveToOthers(v, c); ok && !overrule {
		return d
	}
	return contest(v, c, overrule)
}

// stayOut leaves the lease to others. They are asked all the same: their answers may show that what stands against this
// node never came about, see knownNote.
func stayOut(v View, r Reason, why string) Decision {
	return Decision{Reason: r, Detail: why, Ask: !peersFresh(v), Wake: time.Second}
}

// prepare does what an election needs: a server that is under the guard and whose end of WAL is known.
func prepare(v View, c Config) (Decision, bool) {
	d := Decision{Reason: ReasonNoLeader, Wake: lookSoon}
	switch {
	case v.Server.Data == DataReady && v.Server.Process == ProcessForeign:
		d.Detail = "nobody leads, and a postmaster that this node did not start runs in the data directory: it is stopped first"
		d.Actions = []Action{Stop{}}
		return d, true
	case v.Server.Data == DataReady && v.Server.Process == ProcessNone && v.Server.Restore.Prepared:
		return recovering(v, d), true
	case v.Server.Data == DataReady && v.Server.Process == ProcessNone && v.Server.Branch.End.LSN == 0:
		d.Detail = "nobody leads: finding out where the local WAL ends"
		return attempt(v, TaskMeasure, d, Measure{}), true
	}
	return d, false
}

// waitForLease waits until rule R4 allows a take, and asks the peers just before, so that nothing waits for them then.
func waitForLease(v View) Decision {
	d := Decision{Reason: ReasonWaitLease, Detail: "nobody leads, and the lease may not be taken yet: " +
		v.Lease.TakeWhy, Wake: lookSoon}
	if in := v.Lease.TakeIn; in > 0 {
		d.Wake = in
		if ahead := in - time.Second; ahead > 0 {
			d.Wake = ahead
		} else if !peersFresh(v) {
			d.Ask = true
		}
	}
	return d
}

// leaveToOthers honours a release that names another member, and one that says where the WAL ends: nobody who has less
// takes while somebody may have it all, the old leader itself included.
func leaveToOthers(v View, c Config) (Decision, bool) {
	if v.Lease.Held {
		return Decision{}, false
	}
	left := waitTarget(c) - v.releasedFor()
	if left <= 0 {
		return Decision{}, false
	}
	n := v.Lease.Note
	d := Decision{Reason: ReasonWaitTarget, Wake: min(left, time.Second)}
	switch {
	case n.Target != "" && n.Target != v.Self.Name:
		// A target that has not got it all, while this node has, is not waited for to the end: it is asked again once
		// it had the time to see what it has.
		if p, ok := peer(v, n.Target); ok && v.Lease.SeenFor > peerFresh && n.End.LSN != 0 &&
			n.End.LSN <= v.Server.Branch.End.LSN {
			if !p.Asked || p.Age > peerFresh/2 {
				d.Ask, d.Wake = true, lookSoon
			} else if !p.Answered || p.End.LSN < n.End.LSN {
				return Decision{}, false
			}
		} else {
			d.Wake = min(d.Wake, max(peerFresh-v.Lease.SeenFor, lookSoon))
		}
		d.Detail = fmt.Sprintf("the lease was released for %s, which has %v to take it", n.Target, round(left))
		return d, true
	case n.End.LSN > v.Server.Branch.End.LSN:
		d.Detail = fmt.Sprintf("the last leader's WAL ends at %v, this node's at %v: a member that has it all has %v to take the lease", n.End, v.Server.Branch.End, round(left))
		d.Wake = min(d.Wake, lookSoon)
		return d, true
	}
	return Decision{}, false
}

// contest is the election itself, on answers that are fresh. A request that names a member decides among equals; with
// overrule it decides alone.
func contest(v View, c Config, overrule bool) Decision {
	if !peersFresh(v) {
		d := Decision{Reason: ReasonNoLeader, Detail: "nobody leads: asking the members", Ask: true, Wake: time.Second}
		if v.Lease.NeedVotes && v.Failsafe.Polled {
			d = askVotes(v, "nobody leads") // still missing
			d.Ask = true
		}
		return d
	}
	all, r, mine := Promotable(v, c), v.Cluster.Failover, v.Server.Branch.End
	if i := slices.IndexFunc(all, measuring(v, c)); i >= 0 && !overrule {
		return Decision{Reason: ReasonNoLeader, Detail: fmt.Sprintf(
			"nobody leads: %s is finding out where its WAL ends", all[i].Name), Ask: true, Wake: measureTime / 50}
	}
	lost := func(to Candidate, why string) Decision {
		// Soon again: the positions were read at two moments, and the other may not act.
		return Decision{Reason: ReasonNotBest, Detail: why, Ask: to.Age > lookSoon, Wake: lookSoon}
	}
	if p := named(all, r.Candidate); p.May && p.Running && p.InRecovery && r.Err == nil && r.ScheduledAt.IsZero() &&
		(overrules(v, c) || p.End.LSN >= mine.LSN) {
		return lost(p, fmt.Sprintf("a request names %s, which is healthy", p.Name))
	}
	me := thisNode(v)
	for _, p := range all {
		switch {
		case p.Patroni && p.Answered && p.Running && !p.InRecovery:
			// Beside a Patroni primary that does not know yet that it lost its key nobody promotes (reference section
			// 5.7.2).
			return lost(p, fmt.Sprintf("another member is to lead: %s (a Patroni member) still runs as primary",
				p.Name))
		case !p.May, overrule, order(p.Peer, me) > 0, namesThisNode(v) && p.End.LSN <= mine.LSN,
			voterless(v, c, p.Peer):
		case p.Patroni && (p.End == mine || v.Lease.SeenFor > 2*v.Lease.TTL+10*time.Second):
			// A Patroni member gives way to anybody with more WAL, on whatever branch: nobody waits for it for ever.
		default:
			return lost(p, "another member is to lead: "+ahead(p.Peer, me, "this node"))
		}
	}
	if why := whyFewVoters(v, c); why != "" && !overrule {
		return Decision{Reason: ReasonNotEligible, Detail: "nobody leads, and this node cannot: " + why, Ask: true,
			Wake: lookSoon / 2} // an answer may have been too old
	}
	return take(v, fmt.Sprintf("this node is the best of %d candidates that answer, at %v", 1+answered(v), mine))
}

// measuring returns what says that a member has data and will know in a moment where its WAL ends. After a power
// failure, or at the end of a pause, the first one that knows would take the lease otherwise, although another has more
// of what was acknowledged. Who does not hear from the store cannot lead, and is not waited for.
func measuring(v View, c Config) func(Candidate) bool {
	free := v.releasedFor()
	if v.Lease.Held {
		free = min(v.Lease.SeenFor-v.Lease.TTL, free)
	}
	return func(p Candidate) bool {
		unknown := p.Soon && p.End.LSN == 0 && !p.Running || (p.May || p.RolledBack) && p.Reading
		return free <= measureTime && unknown && !p.Patroni && p.History.Known() && p.StoreAge <= c.Dynamic.LoopWait
	}
}

// measureTime is how long others wait for a member that finds out where its WAL ends. It needs less than a second as a
// rule.
const measureTime = 4 * time.Second

// thisNode is this node as a candidate beside the others.
func thisNode(v View) Peer {
	s := v.Server
	return Peer{Name: v.Self.Name, End: s.Branch.End, Tags: v.Self.Tags, Running: s.Process == ProcessRunning,
		Replayed: s.Replayed, InRecovery: s.Process == ProcessRunning || !s.WasPrimary}
}

func answered(v View) int {
	n := 0
	for _, p := range v.Peers {
		if p.Answered {
			n++
		}
	}
	return n
}

func take(v View, why string) Decision {
	if v.Lease.NeedVotes {
		return askVotes(v, why)
	}
	r := v.Cluster.Failover
	t := Take{}
	if r.Present && r.Err == nil && r.Requested() && requestDue(v) {
		t.ClearFailover, t.Why = true, notCarriedOut(v)
	}
	if _, here := v.Cluster.Member(v.Lease.Holder); lacking(v) > 0 && !here {
		t.Without = v.Lease.Holder // it may come back while the request is on its way
	}
	if v.Server.Answers && v.Server.Role == RoleReplica && !v.Cluster.Config.StandbyCluster {
		// It was judged by the very record that this replaces, so nothing is to be looked at again before the
		// announcement, and what writes wait for is one store transaction shorter.
		t.Announce = nextPromotion(v)
	}
	return Decision{Reason: ReasonTaking, Detail: why + "; " + v.Lease.TakeWhy + givesUp(v), Wake: lookSoon,
		Actions: []Action{t}}
}

// waitTarget is how long a release that names a member is left to it.
func waitTarget(c Config) time.Duration { return c.Dynamic.RetryTimeout + c.Dynamic.LoopWait }
