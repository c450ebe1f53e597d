package policy

import (
	"cmp"
	"time"
)

// ineligibleCandidateTimeout is how long a candidate may be ineligible before it refuses the request that names it.
const ineligibleCandidateTimeout = 5 * time.Second

// FailsafeRemedy tells an operator what to do when a failover lacks the votes of the failsafe list.
const FailsafeRemedy = "start the missing members; or, only if you are certain that the previous leader is down " +
	"(otherwise both accept writes), run `pgregent edit-config --force -s failsafe_mode=false`, wait one ttl, " +
	"and repeat the failover if there is still no leader"

const textFailoverIsManual = "failover is manual, and no request names it"

// needsFailoverRequest reports whether the setting failover: manual keeps a member from becoming the leader. The last
// leader may resume, and a running leader may carry out a switchover to a member of its choice.
func needsFailoverRequest(v View, c Config, name string) bool {
	r := v.Cluster.Failover
	isLeader := v.Lease.Open || runsPrimary(v)
	// A switchover promises to lose nothing, so it does not authorize the replacement of a leader that has failed.
	valid := r.Leader == "" || isLeader || hasHandedOver(v, r.Leader, name)
	leaderChooses := r.Candidate == "" && isLeader
	named := r.Candidate == name || leaderChooses
	requested := HasDueFailoverRequest(v) && valid && named
	return c.Dynamic.ManualFailover && name != lastLeader(v) && !requested
}

// hasHandedOver reports whether the leader of a switchover request has stopped gracefully, so that the candidate can take
// over without loss. Only the candidate itself checks its WAL.
func hasHandedOver(v View, leader, candidate string) bool {
	if p, ok := PeerByName(v, leader); ok && p.Patroni {
		// Patroni does not write the lease record, so only its response shows that it has not failed. The leader race
		// polls it before it acquires the lease, and waits while it still runs a primary.
		return p.Reachable || !PeersPolledRecently(v)
	}
	released := !v.Lease.Held && v.Lease.Holder == leader && v.Lease.Metadata.End.LSN != 0
	return released && (candidate != v.Self.Name || missingWALBytes(v) == 0)
}

// lastLeader returns the member that was the leader most recently, or "" if that is unknown. A Patroni member does not
// write the lease record, but leaves a promotion in the history key that the record does not know.
func lastLeader(v View) string {
	h := v.Cluster.History
	if len(h.Lines) > 0 && h.Timeline() > v.Lease.Metadata.Promotion.Timeline && !v.Cluster.Config.StandbyCluster {
		return h.Lines[len(h.Lines)-1].NewLeader
	}
	last := cmp.Or(v.Lease.Holder, v.Store.LastHolder)
	if last == "" && v.Server.WasPrimary {
		return v.Self.Name
	}
	return last
}

// refuseFailover removes a request that names this member and that it cannot carry out, and leaves the reason for the
// operator. The request would otherwise take effect whenever the obstacle ends, however much later. While the cluster has
// a leader, the leader refuses instead (see handleSwitchover). d is the decision without a refusal, and is replaced only
// if it has no actions.
func refuseFailover(v View, c Config, d Decision) Decision {
	leaderless := v.Cluster.Leader.Name == "" || v.Lease.MayAcquire()
	idle := len(d.Actions) == 0 && !v.Lease.Open && !v.Stopping
	isOwnRequest := failoverNamesThisNode(v) && leaderless && !v.Store.Failed
	if !isOwnRequest || !idle {
		return d
	}
	why := whyFailoverRefused(v, c, d)
	if !why.Applies() {
		return d
	}
	return refuseLeaderChange(ClearFailover{Why: v.Self.Name + " cannot become the leader: " + why.String()})
}

// whyFailoverRefused returns why the request has to be refused. It does not apply while the request may still succeed.
func whyFailoverRefused(v View, c Config, d Decision) Cause {
	f := v.Failsafe
	if why := whyCannotWinVotes(v, c, v.Self.Name); why.Applies() {
		return why + "; " + FailsafeRemedy
	}
	polledSinceRequest := f.Polled && !f.Voting && f.SinceVoteRequest <= v.RequestedFor
	if d.awaitsVotes && polledSinceRequest {
		return causef("failsafe votes are missing (%s); %s", f.describeRefusals(), FailsafeRemedy)
	}
	// A grant to a leader that has died expires within a ttl, like its lease. One that lasts longer was renewed, so that
	// leader is alive.
	granted := f.GrantedTo != "" && (!v.Lease.Acquirable || f.GrantedToPatroni)
	if granted && v.RequestedFor+f.GrantRemaining > c.Dynamic.TTL {
		return causef("%s is running on a failsafe grant of this member; restore its access to the DCS or stop "+
			"it, then repeat the failover", f.GrantedTo)
	}

	// A forced request that appeared together with the last write of the lease record is not known to be the newer
	// one, and never will be (see operatorForcedThisNode). Waiting would only let the operator's command time out.
	isUnordered := (v.RequestedFor-v.Lease.VersionAge).Abs() <= LeaderlessCycleInterval && v.Lease.Metadata.Target != v.Self.Name
	isBlocked := d.Obstacle.Disqualifies() || d.Finding == FindingRolledBack || d.Finding == FindingRestored
	isForced := v.Cluster.Failover.ForcesPromotionOf(v.Self.Name)
	if isForced && isUnordered && isBlocked && v.RequestedFor > ineligibleCandidateTimeout {
		return causef("the request is not known to be newer than the loss of the leader; repeat it (%s)", d.IneligibilityDetail())
	}

	// After a release, the candidate and then the previous leader each have releaseTargetTimeout to acquire the lease. An
	// obstacle during that time is usually WAL that is still in transit.
	handingOver := v.Lease.isReleased() && v.timeSinceRelease() <= 2*releaseTargetTimeout(c)
	mayGetWAL := mayCatchUpCandidate(v) && walDonor(v, c) != ""
	// The other members disconnect only when the lease has expired, which may be long after the request.
	mayGetQuorum := d.Obstacle == ObstacleNoQuorum && timeSinceFailoverCouldBegin(v) <= ineligibleCandidateTimeout
	if v.RequestedFor <= ineligibleCandidateTimeout || handingOver || mayGetWAL || mayGetQuorum {
		return noCause
	}
	onlyOperatorCanConfirm := v.Doubt.StateLost || v.Doubt.InMinority
	isUnforced := v.Cluster.Failover.IsFailoverTo(v.Self.Name) && !isForced
	isInDoubt := d.Obstacle == ObstacleUnconfirmed && (onlyOperatorCanConfirm || v.Doubt.Remaining == 0)
	mustDefer := d.Obstacle == ObstacleLacksWAL || d.Obstacle == ObstacleReserved
	hasWrongData := d.Finding == FindingRestored || d.Finding == FindingForeign || d.Finding == FindingUnusable
	switch {
	case isUnforced && (isInDoubt || d.Finding == FindingRolledBack):
		return Cause(d.Detail) // It includes the command that accepts the loss.
	case isUnforced && (d.Obstacle.Disqualifies() || mustDefer) && wouldBeEligibleIfForced(v, c):
		return causef("%s; start or repair the members that may have more WAL and repeat the failover, or give up the commits that "+
			"%s lacks with `pgregent failover --candidate %[2]s --force --accept-data-loss` (accept_data_loss in the REST API)",
			d.IneligibilityDetail(), v.Self.Name)
	case d.Obstacle == ObstacleUnconfirmed && onlyOperatorCanConfirm && !operatorForcedThisNode(v):
		return causef("the request is older than the doubt about the lease record; %s", d.Detail)
	case d.Obstacle.Disqualifies(), mustDefer, hasWrongData:
		return Cause(d.IneligibilityDetail())
	}
	return noCause
}

// wouldBeEligibleIfForced reports whether this node could be promoted if the operator accepted the loss of commits now.
func wouldBeEligibleIfForced(v View, c Config) bool {
	v.Cluster.Failover.AcceptDataLoss = true
	v.RequestedFor = 0
	return !whySelfIneligible(v, c, true).Applies()
}
