package policy

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/core/ancestry"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/postgres/wal"
)

// decideAsLeader decides for the node that holds the lease.
func decideAsLeader(v View, c Config) Decision {
	if v.Lease.Verdict != OwnershipHeld {
		return Decision{Reason: ReasonLeaseUnclear, Detail: "waiting to read the lease record after acquiring the lease",
			Wake: LeaderlessCycleInterval}
	}
	s := v.Server
	// Without data there is nothing to start or to wait for, whatever the processes are doing.
	if s.HasNoData() || s.Data == DataInvalid {
		return stepDownWithoutData(v)
	}
	switch {
	case s.Process == ProcessOrphans:
		// These processes can still acknowledge commits, so neither a start nor a release is safe yet.
		return Decision{Reason: ReasonOrphans, Detail: "the postmaster has exited; the guard is terminating its " +
			"remaining processes",
			Wake: 20 * time.Millisecond}
	case s.Process == ProcessUnknown:
		return Decision{Reason: ReasonGuardUnresponsive, Detail: "the guard process is not responding",
			Wake: LeaderlessCycleInterval}
	case s.Incomplete.Applies() && s.Process == ProcessNone:
		// The next two cases would start the server, which would replay WAL without the missing files.
		return decideLeaderWithIncompleteData(v, c)
	case c.Dynamic.StandbyCluster:
		// The remaining cases lead to a primary, which a standby cluster must not have.
		return decideAsStandbyLeader(v, c)
	case s.Process == ProcessNone:
		return decideLeaderDown(v, c)
	case s.Process == ProcessForeign:
		// The guard cannot enforce the deadline on such a server, however healthy it is.
		return Decision{Reason: ReasonForeignServer, Wake: time.Second,
			Actions: []Action{Fence{Why: "PostgreSQL was started outside pgregent"}},
			Detail:  "PostgreSQL was started outside pgregent; restarting it under the guard process"}
	case !s.Responsive:
		// The role is unknown without a response.
		return decideUnresponsiveLeader(v, c)
	case s.Role == RoleReplica:
		return decidePromotion(v, c)
	}
	return decideHealthyPrimary(v, c)
}

// decideHealthyPrimary decides for a healthy primary. Operator requests come before routine work.
func decideHealthyPrimary(v View, c Config) Decision {
	if v.Self.Collations.Mismatch.Applies() {
		return stepDownForCollations(v, c)
	}
	if d, ok := handleSwitchover(v, c); ok {
		if d.Service.IsPrimary() { // The switchover is not due yet, and must not hold up a scheduled restart.
			d = handleScheduledRestart(v, c, d)
		}
		return d
	}
	d := Decision{Reason: ReasonLeader, Service: ServicePrimary,
		Detail: fmt.Sprintf("this node is the leader (epoch %d, WAL position %v)", v.Lease.Epoch, v.Server.Branch.End)}
	if v.Self.shouldNotLead() {
		return decideIneligibleLeader(v, c)
	}
	if !v.Cluster.Initialize.Valid() && v.Server.SystemID != "" {
		d.Actions = append(d.Actions, WriteSystemID{SystemID: v.Server.SystemID})
		return d
	}
	if back, ok := returnToPreferredSite(v, c); ok {
		return back
	}
	return handleScheduledRestart(v, c, d)
}

// decideIneligibleLeader hands over to another member if one can be promoted. An ineligible primary is better than
// none.
func decideIneligibleLeader(v View, c Config) Decision {
	d := Decision{Reason: ReasonIneligibleLeader, Detail: "this node must not be the leader: " + v.Self.Ineligible.String(),
		PollPeers: !PeersPolledRecently(v), Wake: c.Dynamic.LoopWait}
	if !v.Self.Ineligible.Applies() {
		d.Detail = "this node should step down as leader: " + v.Self.StepDown.String()
	}
	if d.PollPeers {
		return d
	}
	if best := bestCandidate(EvaluateCandidates(v, c)); mayHandOver(v, best) {
		d.Detail += "; switching over to " + best.Name
		return StartTaskUnlessBackingOff(v, TaskDemote, d, handOverAction(v, best))
	}
	d.Detail += "; it remains the leader because no other member can take over"
	return d
}

// stepDownWithoutData gives up the lease because the leader has no usable data directory. It must not create a new one,
// because its standbys, which still have the data, would then be replaced with copies of an empty database.
func stepDownWithoutData(v View) Decision {
	d := Decision{Reason: ReasonDataLost, Detail: "the leader's data directory is empty or unusable", Wake: LeaderlessCycleInterval}
	if v.Server.Problem != "" {
		d.Detail += ": " + v.Server.Problem
	}
	if v.Server.Process == ProcessNone {
		d.Actions = []Action{Release{}}
	} else {
		d.Actions = []Action{Fence{Why: d.Detail}}
	}
	return d
}

// decidePromotion promotes the local replica of the node that has acquired the lease. It checks the WAL once more, because
// the replica may have received or lost WAL since the election, and would then continue a history that the cluster has
// abandoned (invariant I12).
func decidePromotion(v View, c Config) Decision {
	if d, ok := releaseIfRolledBack(v, c); ok {
		return d
	}
	d := Decision{Reason: ReasonPromoting, Detail: fmt.Sprintf("acquired the lease (epoch %d); promoting PostgreSQL at %v",
		v.Lease.Epoch, v.Server.Branch.End)}
	p, announced := promotionToMake(v)
	if v.LastTask.Kind == TaskPromote && v.LastTask.Permanent && v.LastTask.Ago < c.Dynamic.TTL {
		d.Detail = "releasing the lease instead of promoting: " + v.LastTask.Failed
		return abandonPromotion(v, c, d, v.LastTask.Failed)
	}
	if v.Self.DiskFailed {
		d.Detail = "releasing the lease instead of promoting: " + textDiskFailed
		return abandonPromotion(v, c, d, textDiskFailed)
	}
	if v.Server.Incomplete.Applies() && v.Server.StartedAs != RolePrimary {
		d.Reason = ReasonDataIncomplete
		d.Detail = describeIncompleteData(v) + "; releasing the lease instead of promoting"
		d.Actions = []Action{Release{}}
		return d
	}
	if why := whyPromotionDiverges(v, p, announced); why.Applies() && !v.Server.Restore.Present {
		// The other members may show that the promotion from which this node seems to have diverged never happened.
		if leaseRecordHasLineage(v) && !PeersPolledRecently(v) {
			d.PollPeers, d.Wake = true, LeaderlessCycleInterval
			return d
		}
		d.Detail = "releasing the lease because this node cannot be promoted: " + why.String()
		return abandonPromotion(v, c, d, why.String())
	}
	if d, ok := checkCollationsBeforePromotion(v, c, d); ok {
		return d
	}
	if leaseExpiresSoon(v) { // The server would be fenced during its promotion, and leave a timeline that nobody continues.
		d.Detail = "waiting for a lease renewal before promoting, because the lease expires too soon"
		d.Wake = LeaderlessCycleInterval
		return d
	}
	if d, more := awaitRemoteWAL(v, d); more {
		return d
	}
	if !announced && v.Server.mayReceiveWAL() { // See mayReceiveForeignWAL.
		d.Detail = "stopping the WAL receiver before promoting"
		return StartTaskUnlessBackingOff(v, TaskDisconnect, d, Disconnect{})
	}
	// The promotion is written to the lease record before it happens. Otherwise a primary that failed right after it would
	// leave a timeline whose ID its successor uses again.
	if !announced {
		d.Detail = fmt.Sprintf("%s after recording the promotion in the DCS", d.Detail)
		d.Actions, d.Wake = []Action{Renew{Announce: p}}, LeaderlessCycleInterval
		return d
	}
	d = StartTaskUnlessBackingOff(v, TaskPromote, d, Promote{Promotion: p})
	if v.LastTask.HasFailed(TaskPromote) && v.LastTask.Failures >= 3 && !c.Dynamic.Pause {
		d.Detail = fmt.Sprintf("promotion failed %d times (%s); stopping PostgreSQL and releasing the lease",
			v.LastTask.Failures, v.LastTask.Failed)
		d.Actions = []Action{Fence{Why: d.Detail, StepDown: causef("its promotion failed: %s", v.LastTask.Failed)}}
	}
	return d
}

// promotionToMake returns the promotion of the lease holder's replica, and whether the lease record announces it. An
// announcement stays valid while the server is on the same timeline and has not created the new one.
func promotionToMake(v View) (p cluster.Promotion, announced bool) {
	b := v.Server.Branch
	p = v.Lease.Metadata.Promotion
	// The ID contains the agent's DCS session, so a restarted agent would choose a new one. It keeps the announced ID if the guard
	// has already allowed that promotion, because the server may complete it at any time.
	isUnderWay := v.Server.StartedAs == RolePrimary && p.AnnouncedBy(v.Lease.Epoch, v.Self.Name)
	isOwn := (isUnderWay || p.ID == uniquePromotionID(v, p.Timeline)) && !v.Lease.Metadata.StandbyLeader // A rewind may have undone it.
	if isOwn && p.Parent() == b.End.Timeline && !ancestry.HasPromotion(b.Promotions, p.ID) {
		p.LSN = b.End.LSN
		return p, true
	}
	p = nextPromotion(v)
	p.ID = uniquePromotionID(v, p.Timeline)
	return p, false
}

// uniquePromotionID returns the ID of this node's promotion to the given timeline. The ID tells promotions apart that
// PostgreSQL numbers alike, so it must never be used twice.
func uniquePromotionID(v View, to wal.Timeline) string {
	id := cluster.PromotionID(v.Lease.Epoch, v.Self.Name, v.Self.Session)
	wasUsed := func(id string) bool { // It was promoted before under the same lease.
		return slices.ContainsFunc(v.Server.Branch.Promotions, func(p cluster.Promotion) bool { return p.ID == id && p.Timeline < to })
	}
	if wasUsed(id) {
		id += fmt.Sprintf("+%d", to)
	}
	// A rewind to a remote cluster erases promotions from the local history, but other members may still have them.
	for slices.Contains(v.Lease.Metadata.Discarded, id) || wasUsed(id) {
		id += "+"
	}
	return id
}

// whyPromotionDiverges returns why promotion p would continue WAL that the cluster has abandoned. Once p is announced in
// the lease record, the local WAL always agrees with the record. But restore_command may have delivered more WAL since,
// which nothing has checked. That WAL is compared with the record as it was before the announcement (invariant I12).
func whyPromotionDiverges(v View, p cluster.Promotion, announced bool) Cause {
	if announced {
		if p.LSN <= v.Lease.Metadata.Promotion.LSN {
			return noCause
		}
		v.Lease.Metadata = ancestry.WithoutLatestPromotion(v.Lease.Metadata)
	}
	return whyDiverged(v)
}

// nextPromotion returns the timeline and LSN that this replica would announce for its promotion. The ID is not set.
//
// Safety: every member announces its timeline before it creates it, by a compare-and-swap of the record that it has read
// here. So no two promotions under one record share a timeline ID, and PostgreSQL's own comparison of timelines keeps a
// standby from mixing their WAL, even without its agent (invariant I10). The other sources cover Patroni members and a
// lost record, as far as this node knows of them.
func nextPromotion(v View) cluster.Promotion {
	end, meta := v.Server.Branch.End, v.Lease.Metadata
	highest := max(end.Timeline, meta.HighestTimeline, meta.Promotion.Timeline, v.Cluster.History.Timeline())
	for _, p := range v.Peers {
		if !p.Superseded {
			highest = max(highest, p.End.Timeline)
		}
	}
	return cluster.Promotion{Timeline: highest + 1, LSN: end.LSN, Skipped: highest - end.Timeline}
}

// abandonPromotion releases the lease, unless the guard has authorized an earlier attempt. That promotion may
// still complete, so the lease is kept and renewed until the server has exited. The server is fenced unless the cluster
// is paused.
func abandonPromotion(v View, c Config, d Decision, why string) Decision {
	d.Reason, d.Obstacle = ReasonNotEligible, ObstacleIneligible
	switch {
	case v.Server.StartedAs != RolePrimary:
		d.Actions = []Action{Release{}}
		return d
	case !c.Dynamic.Pause:
		d.Actions = []Action{Fence{Why: d.Detail}}
		return d
	}
	d.Detail = "keeping the lease while the cluster is paused, because an earlier promotion may still complete: " + why
	return d
}

// unresponsiveTimeout is how long the leader's server may run without responding before it is assumed to reject all
// connections. Existing sessions may continue meanwhile, and their commits may not have been replicated.
const unresponsiveTimeout = 10 * time.Second

// decideUnresponsiveLeader waits up to primary_start_timeout for a server that runs but does not respond. It may be in
// crash recovery, after which it has every commit, whereas a failover can lose some. After the timeout it is fenced, but
// only if another member can take over.
func decideUnresponsiveLeader(v View, c Config) Decision {
	limit := primaryStartTimeout(v, c)
	d := Decision{Reason: ReasonStarting, Detail: fmt.Sprintf("PostgreSQL has not responded for %v (timeout %v)",
		roundForDisplay(v.Server.DownFor), limit), Wake: time.Second}
	if v.Server.LockedOut.Applies() {
		d.Reason = ReasonUnresponsive
		d.Detail = fmt.Sprintf("PostgreSQL has rejected the agent's login for %v (primary_start_timeout is %v): %s",
			roundForDisplay(v.Server.DownFor), limit, v.Server.LockedOut)
	}
	// A server that rejects the agent may be serving applications, and its replacement may reject the agent too.
	// repairFailingSessions tells these cases apart, and loses no commit.
	isLeftToProbe := v.Server.LockedOut.Applies() && v.Server.Sessions.Probed
	overdue := v.Server.DownFor > cmp.Or(limit, unresponsiveTimeout) && !isLeftToProbe
	// With a full disk, a server may start but reject all connections, and waiting for the start timeout would not help.
	isHopeless := v.Self.StepDown.Applies() && v.Server.DownFor > unresponsiveTimeout
	if overdue || isHopeless {
		d.Reason = ReasonStartTimeout
		if v.Self.StepDown.Applies() {
			d.Reason, d.Detail = ReasonIneligibleLeader, "PostgreSQL is not responding, and "+v.Self.StepDown.String()
		}
		if !PeersPolledRecently(v) {
			d.PollPeers = true
			return d
		}
		if best, ok := replacementLeader(v, c, overdue); ok {
			d.Detail += "; stopping PostgreSQL so that " + best + " can take over"
			d.Actions = []Action{Fence{Why: d.Detail}}
			return d
		}
		d.Detail += "; still waiting because no other member can take over"
	}
	return d
}

// primaryStartTimeout returns how long a primary may take to start. As in Patroni, the timeout of a restart request
// overrides primary_start_timeout.
func primaryStartTimeout(v View, c Config) time.Duration {
	if v.Server.StartTimeout > 0 {
		return v.Server.StartTimeout
	}
	return c.Dynamic.PrimaryStartTimeout
}

// decideLeaderDown restarts PostgreSQL in place, or releases the lease.
func decideLeaderDown(v View, c Config) Decision {
	if d, ok := releaseIfRolledBack(v, c); ok {
		return d
	}
	limit := primaryStartTimeout(v, c)
	// Before the start timeout, the lease is given up only for a failure that also makes this node defer to others in the
	// election. After any other failure it would win that election and be no better off, so the start is retried.
	broken := v.Self.StepDown
	overdue := v.Server.DownFor > limit && v.Server.WasPrimary
	if overdue || broken.Applies() {
		d := Decision{Reason: ReasonStartTimeout,
			Detail: fmt.Sprintf("PostgreSQL has been down for %v (timeout %v)", roundForDisplay(v.Server.DownFor), limit)}
		if broken.Applies() {
			d.Reason, d.Detail = ReasonStartFailed, broken.String()
		}
		if !PeersPolledRecently(v) {
			d.PollPeers, d.Wake = true, time.Second
			return d
		}
		if best, ok := replacementLeader(v, c, overdue); ok {
			d.Detail += "; releasing the lease so that " + best + " can take over"
			d.Actions = []Action{Release{Unable: true}}
			return d
		}
		// A stopped member may take over early only if it has all of the local WAL, so the end of that WAL must be known.
		endUnknown := v.Server.Data == DataReady && v.Server.Branch.End.LSN == 0
		if broken.Applies() && endUnknown && TimeUntilRetry(v, TaskFindWALEnd) == 0 {
			d.Detail += "; finding the end of the local WAL"
			d.Actions = []Action{FindWALEnd{}}
			return d
		}
	} else if needsLongCrashRecovery(v, c) {
		return decideAfterCrash(v, c)
	}
	return startLeaderPostgres(v, c)
}

// startLeaderPostgres starts the leader's stopped server: as the primary if it may continue its timeline, and otherwise
// as a replica to be promoted.
func startLeaderPostgres(v View, c Config) Decision {
	d := Decision{Reason: ReasonRestarting}
	if v.Retries.LastAttempt(TaskStartPrimary).isPersistentFailure() {
		d.Reason = ReasonStartFailed
	}
	if mayContinueTimeline(v) {
		d.Detail = fmt.Sprintf("PostgreSQL is down; starting it as primary on timeline %d", LocalTimeline(v))
		return StartTaskUnlessBackingOff(v, TaskStartPrimary, d, StartPrimary{})
	}
	d.Detail = "this node is the leader, but PostgreSQL is down; starting it as a replica to promote it"
	return StartTaskUnlessBackingOff(v, TaskStartReplica, d, StartReplica{})
}

// replacementLeader returns the member that should replace this leader, whose PostgreSQL is down or unresponsive. A
// member whose server is also down qualifies, because it can be started. Until the start timeout has expired, such a
// member must have all of the local WAL, so that no data is lost in a failover that waiting might have avoided. The
// successor of a standby that was never promoted needs the quorum of the previous leader, and gets this node's WAL first.
func replacementLeader(v View, c Config, overdue bool) (name string, ok bool) {
	local, candidates := v.Server.Branch.End.LSN, EvaluateCandidates(v, c)
	if isUnpromoted := !v.Server.WasPrimary && v.Server.Role != RolePrimary; isUnpromoted {
		candidates = slices.DeleteFunc(successors(v, c), func(p Candidate) bool { return lacksQuorum(v, c, p.Peer) })
	}
	for _, p := range candidates {
		hasAllWAL := local != 0 && p.End.LSN >= local
		isAcceptable := p.Running || overdue || hasAllWAL
		if p.Eligible && isAcceptable {
			return p.Name, true
		}
	}
	return "", false
}
