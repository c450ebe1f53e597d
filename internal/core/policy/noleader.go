package policy

import (
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/core/cluster"
)

// decideWithoutLeader decides while an initialized cluster has no leader. It prepares this node for the leader race and
// determines whether it should acquire the lease.
func decideWithoutLeader(v View, c Config) Decision {
	if d, ok := prepareForLeaderRace(v, c); ok {
		return d
	}
	s := v.Server
	if s.HasNoData() && v.Self.CanCloneWithoutLeader && v.Cluster.Initialize.Valid() {
		// This cannot replace newer data: a restored backup becomes the leader unasked only if no other member has any.
		return StartTaskUnlessBackingOff(v, TaskClone, Decision{Reason: ReasonCloning, Wake: LeaderlessCycleInterval,
			Detail: "no leader, and this node has no data; restoring from a backup"}, Clone{})
	}
	awaitsFirstPromotion := !c.Dynamic.StandbyCluster && v.Lease.Metadata.StandbyLeader
	hasRemoteSource := c.Dynamic.Remote.Host != "" || awaitsFirstPromotion
	wasStandbyLeader := v.Lease.Holder == v.Self.Name && v.Lease.Metadata.StandbyLeader
	hasNoSuccessor := peerWithData(v) == "" || wasStandbyLeader && !healthyMembersStillHaveTime(v, c)
	if s.HasNoData() && hasRemoteSource && hasNoSuccessor {
		// Every member that could be elected may have lost its data to an interrupted rewind. The copy replaces nothing, and is
		// elected by the usual rules, so it does not displace a member that returns with more WAL.
		return decideClone(v, c, cluster.RemotePrimary, "no leader, and no member of the standby cluster can take over", false)
	}
	runsRestoredData := s.Restore.Present && s.Process != ProcessNone
	if IsRolledBack(v) && !runsRestoredData {
		return decideRolledBack(v, c)
	}
	if s.Restore.Present {
		return decideRestoredData(v, c)
	}
	if d, ok := catchUpCandidate(v, c); ok {
		return d
	}
	if d, ok := startStandIn(v, c); ok {
		return d
	}
	isForced := isForcedTakeover(v, c)
	isTarget := !v.Lease.Held && v.Lease.Metadata.Target == v.Self.Name && missingWALBytes(v) == 0
	k := electionCandidacy(v, isForced)
	if isTarget { // The previous leader has chosen this node, and no member can have more WAL.
		k = successorCandidacy(v, "the previous leader handed over to this node")
		k.checksEligibility = true
	}
	k.isNamed = isForced || isTarget || mayResumeAsLeader(v)
	k.leavesHolder = !isForced
	k.awaitsLastLeader = !isForced
	k.awaitsTarget = !isForced && !isTarget
	return decideAcquisition(v, c, k)
}

// prepareForLeaderRace establishes the preconditions of the leader race: no server runs outside the guard, and the end
// of the local WAL is known.
func prepareForLeaderRace(v View, c Config) (Decision, bool) {
	d := Decision{Reason: ReasonNoLeader, Wake: LeaderlessCycleInterval}
	// A position that was read from the last WAL segments only is too high if earlier WAL is damaged, and could win an
	// election wrongly. It is accepted only from a leader that has just released the lease after a crash. Being the last
	// holder does not suffice, because a Patroni member may have been the leader since without writing the lease record.
	releasedAfterCrash := v.Lease.Holder == v.Self.Name && v.Lease.Metadata.Crashed
	endUnverified := v.Server.EndFromTail && !releasedAfterCrash
	endUnknown := v.Server.Branch.End.LSN == 0 || endUnverified
	isStopped := v.Server.isStoppedWithData()
	extendsLineage := v.Lease.Metadata.Promotion.ID != "" && slices.ContainsFunc(v.Server.Branch.Promotions, v.Lease.hasForgotten)
	switch {
	case v.Server.Data == DataReady && v.Server.Process == ProcessForeign:
		d.Detail = "no leader; stopping a PostgreSQL server that was started outside pgregent"
		d.Actions = []Action{Stop{}}
		return d, true
	case isStopped && v.Server.Restore.Prepared:
		return startBackupRecovery(v, d), true
	case isStopped && endUnknown:
		d.Detail = "no leader; finding the end of the local WAL"
		return StartTaskUnlessBackingOff(v, TaskFindWALEnd, d, FindWALEnd{}), true
	case isStopped && walEndsBeyondKnownHistory(v) && whyDiverged(v).Applies():
		// The WAL may only seem to have diverged. Without the full history, this node would stay ineligible.
		d.Detail = "no leader; starting PostgreSQL read-only to read the history of its latest timeline"
		return StartTaskUnlessBackingOff(v, TaskStartReplica, d, StartReplica{}), true
	case isStopped && extendsLineage:
		// Only a running standby announces its lineage with the acquisition. Afterwards, its last timeline would look foreign.
		d.Detail = "no leader, and the lease record lacks this node's latest timeline; starting PostgreSQL read-only"
		return StartTaskUnlessBackingOff(v, TaskStartReplica, d, StartReplica{}), true
	case isStopped && mayRecheckCollations(v):
		d.Detail = "no leader; starting PostgreSQL read-only to find out whether its collation library still differs"
		return StartTaskUnlessBackingOff(v, TaskStartReplica, d, StartReplica{}), true
	case isStopped && isLineageLost(v):
		d.Detail = "no leader, and no member can continue the latest timeline; starting PostgreSQL read-only so that a failover can be forced"
		return StartTaskUnlessBackingOff(v, TaskStartReplica, d, StartReplica{}), true
	}
	return d, false
}

// walEndsBeyondKnownHistory reports whether a standby's WAL ends on a later timeline than its known history. A stopped
// server's history comes from pg_control, which lacks a timeline switch after a crash before the next restartpoint.
func walEndsBeyondKnownHistory(v View) bool {
	b := v.Server.Branch
	return !v.Server.WasPrimary && b.History.Known() && b.End.Timeline > b.History.Tip
}

// awaitLeaseExpiry waits until the holder's lease expires. It polls the peers during the last second, because a poll after
// the expiry would add to the outage.
func awaitLeaseExpiry(v View) Decision {
	d := Decision{Reason: ReasonWaitLease, Detail: "no leader, and the lease is not available yet: " +
		v.Lease.AcquireDetail, Wake: LeaderlessCycleInterval}
	if in := v.Lease.AcquirableIn; in > 0 {
		d.Wake = in
		if ahead := in - time.Second; ahead > 0 {
			d.Wake = ahead
		} else if !PeersPolledRecently(v) {
			d.PollPeers = true
		}
	}
	return d
}

// deferToReleaseTargetOrWAL waits if the release names another member or records a WAL position beyond the local one. A
// member with less WAL does not acquire the lease while another, including the previous leader, may have all of it.
func deferToReleaseTargetOrWAL(v View, c Config) (Decision, bool) {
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
		hasAllWAL := n.End.LSN != 0 && n.End.LSN <= v.Server.Branch.End.LSN
		if p, ok := PeerByName(v, n.Target); ok && hasAllWAL && v.Lease.VersionAge > MaxPeerAge {
			if !p.Polled || p.Age > MaxPeerAge/2 {
				d.PollPeers, d.Wake = true, LeaderlessCycleInterval
			} else if !p.Reachable || p.End.LSN < n.End.LSN {
				return Decision{}, false
			}
		} else {
			d.Wake = min(d.Wake, max(MaxPeerAge-v.Lease.VersionAge, LeaderlessCycleInterval))
		}
		d.Detail = fmt.Sprintf("waiting for the designated candidate %s to acquire the lease (%v left)", n.Target,
			roundForDisplay(left))
		return d, true
	case n.End.LSN > v.Server.Branch.End.LSN:
		d.Detail = fmt.Sprintf("waiting for a member that has all of the previous leader's WAL (it ends at %v, the "+
			"local WAL at %v; %v left)", n.End, v.Server.Branch.End, roundForDisplay(left))
		d.Wake = min(d.Wake, LeaderlessCycleInterval)
		return d, true
	}
	return Decision{}, false
}

// electionCandidacy returns the candidacy of a node that has to be eligible and to win an election.
func electionCandidacy(v View, isForced bool) candidacy {
	k := successorCandidacy(v, fmt.Sprintf("this node is %s, at WAL position %v", describeOwnElectionWin(v), v.Server.Branch.End))
	k.checksEligibility = true
	k.runsElection = true
	k.isForced = isForced
	return k
}

// waitUnlessElectionWon runs the election on recent responses from the peers, and returns false once this node has won.
// A request that names a member breaks ties. If isForced is set, this node wins regardless of WAL positions.
func waitUnlessElectionWon(v View, c Config, isForced bool) (Decision, bool) {
	if !PeersPolledRecently(v) {
		d := Decision{Reason: ReasonNoLeader, Detail: "no leader; polling the other members", PollPeers: true, Wake: time.Second}
		if v.Lease.NeedVotes && v.Failsafe.Polled {
			d = requestVotes(v) // The missing votes are what the operator has to know.
			d.PollPeers = true
		}
		return d, true
	}
	all, r, local := EvaluateCandidates(v, c), v.Cluster.Failover, v.Server.Branch.End
	if i := slices.IndexFunc(all, walEndPendingPredicate(v, c)); i >= 0 && !isForced {
		return Decision{Reason: ReasonNoLeader, Detail: fmt.Sprintf(
			"no leader; waiting for %s to report its WAL position", all[i].Name), PollPeers: true, Wake: walEndTimeout / 50}, true
	}
	lost := func(to Candidate, why string) (Decision, bool) {
		// Check again soon: the positions were read at different times, and the other member may not act.
		return Decision{Reason: ReasonNotBest, Detail: why, PollPeers: to.Age > LeaderlessCycleInterval,
			Wake: LeaderlessCycleInterval}, true
	}
	requested := candidateByName(all, r.Candidate)
	isImmediate := r.Err == nil && r.ScheduledAt.IsZero()
	isHealthy := requested.Eligible && requested.runsReplica()
	hasEnoughWAL := requested.End.LSN >= local.LSN || failoverOverridesChecks(v, c)
	if isImmediate && isHealthy && hasEnoughWAL {
		return lost(requested, fmt.Sprintf("%s is the requested candidate and is healthy", requested.Name))
	}
	me, site := selfAsPeer(v), tieBreakSite(v)
	hasWaitedLong := v.Lease.VersionAge > 2*v.Lease.TTL+10*time.Second
	for _, p := range all {
		// A Patroni member defers to any member with more WAL, even diverged WAL, and a member outside the failsafe list
		// may get no votes. Waiting for such a member without limit would leave the cluster without a leader.
		mayNeverAct := p.Patroni || mayLackVotes(v, p.Name)
		switch {
		case p.Patroni && p.Reachable && p.RunsPrimary():
			// Nothing fences a Patroni primary that has not yet noticed the loss of its leader key, so a promotion now
			// would create a second primary.
			return lost(p, fmt.Sprintf("not promoting because %s (a Patroni member) is still running as primary", p.Name))
		case !p.Eligible, isForced, compareCandidates(p.Peer, me, site) > 0:
		case failoverNamesThisNode(v) && p.End.LSN <= local.LSN: // The operator's choice wins unless it costs WAL.
		case lacksQuorum(v, c, p.Peer): // It could not acquire the lease, so deferring to it would block the failover.
		case p.Restored && p.End == local: // It waits for an operator, and has nothing that this node lacks.
		case mayNeverAct && (p.End == local || hasWaitedLong):
		default:
			return lost(p, "another member is a better candidate: "+describePreference(p.Peer, me, site, "this node"))
		}
	}
	return Decision{}, false
}

// walEndPendingPredicate returns a predicate for members that have data and are about to know the end of their WAL. Without
// waiting for them, the first member to know its position after a power failure or a pause would acquire the lease,
// even if another has more acknowledged commits. A member that cannot reach the DCS cannot become the leader and is not
// waited for.
func walEndPendingPredicate(v View, c Config) func(Candidate) bool {
	free := v.timeSinceRelease()
	if v.Lease.Held {
		free = min(v.Lease.VersionAge-v.Lease.TTL, free)
	}
	return func(p Candidate) bool {
		isReadingWAL := p.Transient && p.End.LSN == 0 && !p.Running
		isReplayingWAL := (p.Eligible || p.RolledBack) && p.ReplayingLocalWAL
		canTakeOver := !p.Patroni && p.History.Known() && p.StoreAge <= c.Dynamic.LoopWait
		isPending := isReadingWAL || isReplayingWAL
		return isPending && canTakeOver && free <= walEndTimeout
	}
}

// walEndTimeout is how long to wait for a member to find the end of its WAL. That usually takes less than a second.
const walEndTimeout = 4 * time.Second

// selfAsPeer returns this node as a Peer, for comparison with other candidates.
func selfAsPeer(v View) Peer {
	s := v.Server
	return Peer{Name: v.Self.Name, Site: v.Self.Site, End: s.Branch.End, Tags: v.Self.Tags, Running: s.Process == ProcessRunning,
		Replayed: s.Replayed, ReadySlots: s.ReadySlots, InRecovery: s.Process == ProcessRunning || !s.WasPrimary,
		Degraded: whyDegraded(v, v.Self.Name)}
}

// describeOwnElectionWin says among how many reachable members this node has won the leader race.
func describeOwnElectionWin(v View) string {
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

// successorCandidacy returns the candidacy of this node as the next leader of an existing cluster. why says how it was
// chosen.
func successorCandidacy(v View, why string) candidacy {
	var a Acquire
	if r := v.Cluster.Failover; r.Present && r.Err == nil && HasDueFailoverRequest(v) {
		a.ClearFailover, a.Why = true, whySwitchoverFailed(v)
	}
	if _, present := v.Cluster.Member(v.Lease.Holder); missingWALBytes(v) > 0 && !present {
		// If the previous leader returns while the transaction is in flight, its WAL must not be given up after all.
		a.IfAbsent = v.Lease.Holder
	}
	if v.Server.isResponsiveReplica() && !v.Cluster.Config.StandbyCluster && !mayReceiveForeignWAL(v) {
		// Recording the promotion together with the acquisition shortens the outage by one DCS transaction. That is safe,
		// because the local WAL was compared with the very record that this transaction replaces.
		a.Announce = nextPromotion(v)
	}
	return candidacy{acquire: a, detail: why + "; " + v.Lease.AcquireDetail + describeWALLoss(v)}
}

// releaseTargetTimeout returns how long a released lease is reserved for the member that the release names.
func releaseTargetTimeout(c Config) time.Duration { return c.Dynamic.RetryTimeout + c.Dynamic.LoopWait }
