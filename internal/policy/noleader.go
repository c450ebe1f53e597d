package policy

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// decideWithoutLeader decides while an initialized cluster has no leader. It prepares this node for the leader race and
// determines whether it should acquire the lease.
func decideWithoutLeader(v View, c Config) Decision {
	if d, ok := prepareForLeaderRace(v, c); ok {
		return d
	}
	if (v.Server.Data == DataEmpty || v.Server.Data == DataInterrupted) && v.Self.CanCloneWithoutLeader &&
		v.Cluster.Initialize.Valid() {
		// Restored data becomes the leader automatically only if no other member can have data; see decideRestoredData.
		return startTaskUnlessBackingOff(v, TaskClone, Decision{Reason: ReasonCloning, Wake: leaderlessCycleInterval,
			Detail: "no leader, and this node has no data; restoring from a backup"}, Clone{})
	}
	if IsRolledBack(v) && (!v.Server.Restore.Present || v.Server.Process == ProcessNone) {
		return decideRolledBack(v, c)
	}
	if v.Server.Restore.Present {
		return decideRestoredData(v, c)
	}
	overrule := isForcedTakeover(v, c)
	if d, ok := leaveExpiredEpoch(v, c); ok && !overrule {
		return d
	}
	targeted := !v.Lease.Held && v.Lease.Metadata.Target == v.Self.Name && missingWALBytes(v) == 0
	if last := resumableLastLeader(v, c); missingWALBytes(v) > 0 && last != "" && !overrule {
		return awaitLastLeader(v, last)
	}
	if why := whySelfIneligible(v, c, overrule || targeted || mayResumeAsLeader(v)); why != "" {
		return skipLeaderRace(v, ReasonNotEligible, textIneligible+why)
	}
	if !v.Lease.mayAcquire() {
		return waitForLease(v)
	}
	if targeted {
		return acquireLease(v, c, "the previous leader handed over to this node")
	}
	if d, ok := waitForReleaseConditions(v, c); ok && !overrule {
		return d
	}
	return runLeaderRace(v, c, overrule)
}

const textIneligible = "no leader, and this node cannot be promoted: "

// IneligibilityDetail returns Detail without the introduction of an ineligible member, for use in a sentence about that
// member.
func (d Decision) IneligibilityDetail() string { return strings.TrimPrefix(d.Detail, textIneligible) }

// skipLeaderRace leaves the lease to other members. It still polls them, because their responses may show that the
// promotion that disqualifies this node never happened (see effectiveMetadata).
func skipLeaderRace(v View, r Reason, why string) Decision {
	return Decision{Reason: r, Detail: why, PollPeers: !peersFresh(v), Wake: time.Second}
}

// prepareForLeaderRace establishes the preconditions of the leader race: no server runs outside the guard, and the end
// of the local WAL is known.
func prepareForLeaderRace(v View, c Config) (Decision, bool) {
	d := Decision{Reason: ReasonNoLeader, Wake: leaderlessCycleInterval}
	// The position that sufficed to rejoin another leader may be too high, and must not win an election. The holder alone
	// does not rule out another leader, because Patroni does not write the lease record.
	releasedAfterCrash := v.Lease.Holder == v.Self.Name && v.Lease.Metadata.Crashed
	endUnknown := v.Server.Branch.End.LSN == 0 || v.Server.EndFromTail && !releasedAfterCrash
	switch {
	case v.Server.Data == DataReady && v.Server.Process == ProcessForeign:
		d.Detail = "no leader; stopping a PostgreSQL server that was started outside pgregent"
		d.Actions = []Action{Stop{}}
		return d, true
	case v.Server.Data == DataReady && v.Server.Process == ProcessNone && v.Server.Restore.Prepared:
		return startBackupRecovery(v, d), true
	case v.Server.Data == DataReady && v.Server.Process == ProcessNone && endUnknown:
		d.Detail = "no leader; finding the end of the local WAL"
		return startTaskUnlessBackingOff(v, TaskFindWALEnd, d, FindWALEnd{}), true
	case v.Server.Data == DataReady && v.Server.Process == ProcessNone && historyIncomplete(v) && whyDiverged(v) != "":
		d.Detail = "no leader; starting PostgreSQL read-only to read the history of its latest timeline"
		return startTaskUnlessBackingOff(v, TaskStartReplica, d, StartReplica{}), true
	}
	return d, false
}

// historyIncomplete reports whether a standby's WAL ends on a later timeline than its known history. A stopped server's
// history comes from pg_control, which lacks a timeline switch after a crash before the next restartpoint.
func historyIncomplete(v View) bool {
	b := v.Server.Branch
	return !v.Server.WasPrimary && b.History.Known() && b.End.Timeline > b.History.Tip
}

// waitForLease waits until rule R4 allows an acquisition. It polls the peers shortly before, so that the poll does not
// delay the failover.
func waitForLease(v View) Decision {
	d := Decision{Reason: ReasonWaitLease, Detail: "no leader, and the lease is not available yet: " +
		v.Lease.AcquireDetail, Wake: leaderlessCycleInterval}
	if in := v.Lease.AcquirableIn; in > 0 {
		d.Wake = in
		if ahead := in - time.Second; ahead > 0 {
			d.Wake = ahead
		} else if !peersFresh(v) {
			d.PollPeers = true
		}
	}
	return d
}

// waitForReleaseConditions waits if the release names another member or records a WAL position beyond the local one. A
// member with less WAL does not acquire the lease while another, including the previous leader, may have all of it.
func waitForReleaseConditions(v View, c Config) (Decision, bool) {
	if v.Lease.Held {
		return Decision{}, false
	}
	left := releaseTargetTimeout(c) - v.timeSinceRelease()
	if left <= 0 {
		return Decision{}, false
	}
	n := v.Lease.Metadata
	d := Decision{Reason: ReasonWaitTarget, Wake: min(left, time.Second)}
	switch {
	case n.Target != "" && n.Target != v.Self.Name:
		// If this node has all of the WAL and the target does not, do not wait for the full timeout. Poll the target
		// again once it has had time to determine its position.
		if p, ok := peerByName(v, n.Target); ok && v.Lease.VersionAge > maxPeerAge && n.End.LSN != 0 &&
			n.End.LSN <= v.Server.Branch.End.LSN {
			if !p.Polled || p.Age > maxPeerAge/2 {
				d.PollPeers, d.Wake = true, leaderlessCycleInterval
			} else if !p.Reachable || p.End.LSN < n.End.LSN {
				return Decision{}, false
			}
		} else {
			d.Wake = min(d.Wake, max(maxPeerAge-v.Lease.VersionAge, leaderlessCycleInterval))
		}
		d.Detail = fmt.Sprintf("waiting for the designated candidate %s to acquire the lease (%v left)", n.Target, roundForDisplay(left))
		return d, true
	case n.End.LSN > v.Server.Branch.End.LSN:
		d.Detail = fmt.Sprintf("waiting for a member that has all of the previous leader's WAL (it ends at %v, the "+
			"local WAL at %v; %v left)", n.End, v.Server.Branch.End, roundForDisplay(left))
		d.Wake = min(d.Wake, leaderlessCycleInterval)
		return d, true
	}
	return Decision{}, false
}

// runLeaderRace acquires the lease if this node wins the election.
func runLeaderRace(v View, c Config, overrule bool) Decision {
	if d, ok := awaitElection(v, c, overrule); ok {
		return d
	}
	if d, ok := shareWALWithSoundMember(v, c); ok && !overrule {
		return d
	}
	return acquireLease(v, c, fmt.Sprintf("this node is %s, at WAL position %v", describeRaceWinner(v), v.Server.Branch.End))
}

// awaitElection runs the election on recent responses from the peers, and returns false once this node has won. A request
// that names a member breaks ties. With overrule set, the request wins regardless of WAL positions.
func awaitElection(v View, c Config, overrule bool) (Decision, bool) {
	if !peersFresh(v) {
		d := Decision{Reason: ReasonNoLeader, Detail: "no leader; polling the other members", PollPeers: true, Wake: time.Second}
		if v.Lease.NeedVotes && v.Failsafe.Polled {
			d = requestVotes(v) // votes are still missing
			d.PollPeers = true
		}
		return d, true
	}
	all, r, local := EvaluateCandidates(v, c), v.Cluster.Failover, v.Server.Branch.End
	if i := slices.IndexFunc(all, walEndPending(v, c)); i >= 0 && !overrule {
		return Decision{Reason: ReasonNoLeader, Detail: fmt.Sprintf(
			"no leader; waiting for %s to report its WAL position", all[i].Name), PollPeers: true, Wake: walEndTimeout / 50}, true
	}
	lost := func(to Candidate, why string) (Decision, bool) {
		// Check again soon: the positions were read at different times, and the other member may not act.
		return Decision{Reason: ReasonNotBest, Detail: why, PollPeers: to.Age > leaderlessCycleInterval, Wake: leaderlessCycleInterval}, true
	}
	if p := candidateByName(all, r.Candidate); p.Eligible && p.Running && p.InRecovery && r.Err == nil && r.ScheduledAt.IsZero() &&
		(failoverOverridesChecks(v, c) || p.End.LSN >= local.LSN) {
		return lost(p, fmt.Sprintf("%s is the requested candidate and is healthy", p.Name))
	}
	me, site := selfAsPeer(v), favoredSite(v)
	for _, p := range all {
		switch {
		case p.Patroni && p.Reachable && p.Running && !p.InRecovery:
			// As in Patroni, do not promote while a Patroni primary has not yet noticed that it lost the leader key.
			return lost(p, fmt.Sprintf("not promoting because %s (a Patroni member) is still running as primary",
				p.Name))
		case !p.Eligible, overrule, compareCandidates(p.Peer, me, site) > 0, failoverNamesThisNode(v) && p.End.LSN <= local.LSN,
			lacksQuorum(v, c, p.Peer):
		case (p.Patroni || mayLackVotes(v, p.Name)) && (p.End == local || v.Lease.VersionAge > 2*v.Lease.TTL+10*time.Second):
			// Such a member may never act, so do not wait for it indefinitely. A Patroni member defers to any member with more
			// WAL, on any branch.
		default:
			return lost(p, "another member is a better candidate: "+describePreference(p.Peer, me, site, "this node"))
		}
	}
	return Decision{}, false
}

// walEndPending returns a predicate for members that have data and are about to know the end of their WAL. Without
// waiting for them, the first member to know its position after a power failure or a pause would acquire the lease,
// even if another has more acknowledged commits. A member that cannot reach the DCS cannot become the leader and is not
// waited for.
func walEndPending(v View, c Config) func(Candidate) bool {
	free := v.timeSinceRelease()
	if v.Lease.Held {
		free = min(v.Lease.VersionAge-v.Lease.TTL, free)
	}
	return func(p Candidate) bool {
		unknown := p.Transient && p.End.LSN == 0 && !p.Running || (p.Eligible || p.RolledBack) && p.ReplayingLocalWAL
		return free <= walEndTimeout && unknown && !p.Patroni && p.History.Known() && p.StoreAge <= c.Dynamic.LoopWait
	}
}

// walEndTimeout is how long to wait for a member to find the end of its WAL. That usually takes less than a second.
const walEndTimeout = 4 * time.Second

// selfAsPeer returns this node as a Peer, for comparison with other candidates.
func selfAsPeer(v View) Peer {
	s := v.Server
	return Peer{Name: v.Self.Name, Site: v.Self.Site, End: s.Branch.End, Tags: v.Self.Tags, Running: s.Process == ProcessRunning,
		Replayed: s.Replayed, ReadySlots: s.ReadySlots, InRecovery: s.Process == ProcessRunning || !s.WasPrimary,
		Degraded: degradation(v, v.Self.Name)}
}

// describeRaceWinner describes the winner of the leader race.
func describeRaceWinner(v View) string {
	if n := countReachablePeers(v); n > 0 {
		return fmt.Sprintf("the best candidate among %d reachable members", n+1)
	}
	return "the only reachable member"
}

func countReachablePeers(v View) int {
	n := 0
	for _, p := range v.Peers {
		if p.Reachable {
			n++
		}
	}
	return n
}

// acquireLease tries to acquire the lease as the next leader of an existing cluster.
func acquireLease(v View, c Config, why string) Decision {
	r := v.Cluster.Failover
	t := Acquire{}
	if r.Present && r.Err == nil && r.Requested() && failoverRequestDue(v) {
		t.ClearFailover, t.Why = true, whySwitchoverFailed(v)
	}
	if _, present := v.Cluster.Member(v.Lease.Holder); missingWALBytes(v) > 0 && !present {
		t.IfAbsent = v.Lease.Holder // it may return while the transaction is in flight
	}
	if v.Server.Responsive && v.Server.Role == RoleReplica && !v.Cluster.Config.StandbyCluster {
		// The lineage was checked against the record that this transaction replaces, so no further check is needed
		// before the announcement. Combining the two shortens the outage by one DCS transaction.
		t.Announce = nextPromotion(v)
	}
	return tryAcquire(v, c, t, why+"; "+v.Lease.AcquireDetail+describeLoss(v))
}

// releaseTargetTimeout returns how long a released lease is reserved for the member that the release names.
func releaseTargetTimeout(c Config) time.Duration { return c.Dynamic.RetryTimeout + c.Dynamic.LoopWait }
