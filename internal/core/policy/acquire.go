package policy

import (
	"cmp"
	"fmt"
	"time"
)

// A node seeks the lease after the loss of the leader, for a switchover or a bootstrap, and in several rarer situations.
// The rule for the situation describes the attempt as a candidacy. This file decides whether it succeeds.
//
// A node makes no attempt while it has something else to do first, and the reason of its decision then says what:
//
//   - A task is running, a planned operation is in control, the agent is stopping, or the DCS is unreachable (Decide).
//   - Its data is foreign, incomplete, replaced, restored or rolled back (decideByState, manualupgrade.go, restoreddata.go and
//     rollback.go).
//   - The end of its WAL is not known yet, or a server that was started outside pgregent is running (noleader.go).
//   - The cluster is paused, and neither a request nor a manual start of the primary names this node (pause.go).
//   - It has granted a leader more time in failsafe mode, and follows that leader (followFailsafeLeader). The agent checks a grant to
//     a Patroni leader once more as it writes the lease, because the request can arrive after the decision.

// Obstacle is what keeps a node from acquiring the lease.
type Obstacle int

// Obstacles, in the order in which firstAcquireObstacle checks them.
const (
	ObstacleNone           Obstacle = iota
	ObstacleStillConnected          // this node has not disconnected from the holder, whose lease has expired
	ObstacleLacksWAL                // the previous leader has WAL that this node lacks, and can still resume
	ObstacleIneligible              // this node may not be promoted
	ObstacleLeaseHeld               // the holder may still accept writes
	ObstacleReserved                // the lease was released for another member, or for one with more WAL
	ObstacleElection                // this node has not won the election
	ObstacleUnconfirmed             // the DCS may have forgotten a later leader
	ObstacleNoQuorum                // this node cannot prove that it has every acknowledged commit
	ObstacleVotes                   // the holder may be running on failsafe grants
	ObstacleOldVersion              // the cluster may have been upgraded without this node
	ObstacleBackoff                 // recent attempts have failed
)

// Disqualifies reports whether the obstacle lies in the node itself, so that other members should not wait for it.
func (o Obstacle) Disqualifies() bool {
	return o == ObstacleIneligible || o == ObstacleNoQuorum || o == ObstacleOldVersion
}

// candidacy is an attempt to acquire the lease.
type candidacy struct {
	acquire Acquire
	detail  string // describes the acquisition

	// These fields select the checks that choose among several members. They are all false if no other member is an
	// alternative, as for the node that has bootstrapped the cluster.
	leavesHolder      bool // disconnect from a holder whose lease has expired
	awaitsLastLeader  bool // defer to a previous leader that has more WAL
	checksEligibility bool
	awaitsTarget      bool // defer to the member that the lease was released for
	runsElection      bool

	// isNamed indicates that an operator or the previous leader chose this node, so that its lag and its nofailover tag do
	// not make it ineligible.
	isNamed bool
	// winsTies indicates that this node initializes an empty DCS. A replica cannot do that, so this node would wait forever
	// if a replica at the same position won the election. A replica that is ahead does compete.
	winsTies bool
	// isForced indicates that this node wins the election even if another member has more WAL.
	isForced bool
	// ineligibleIntro, if set, replaces textIneligible as the beginning of the explanation of ObstacleIneligible.
	ineligibleIntro string
}

// AcquireUncontested decides an acquisition for which no other member is an alternative, so that there is no election. All
// other obstacles apply.
func AcquireUncontested(v View, c Config, a Acquire, detail string) Decision {
	return decideAcquisition(v, c, candidacy{acquire: a, detail: detail})
}

// decideAcquisition returns the decision to acquire the lease, or the next step toward removing an obstacle. No other
// function puts an Acquire into a decision, and none takes it out.
func decideAcquisition(v View, c Config, k candidacy) Decision {
	if obstacle, meanwhile := firstAcquireObstacle(v, c, k); obstacle != ObstacleNone {
		meanwhile.Obstacle = obstacle
		return meanwhile
	}
	reason := ReasonAcquiring
	if hasClaimedBootstrap(v) {
		reason = ReasonBootstrapping
	}
	return Decision{Reason: reason, Detail: k.detail, Actions: []Action{k.acquire}, Wake: LeaderlessCycleInterval}
}

// firstAcquireObstacle returns the first obstacle to a candidacy, and a decision that explains it and says what the
// node does in the meantime. It returns ObstacleNone if the node may acquire the lease now.
func firstAcquireObstacle(v View, c Config, k candidacy) (Obstacle, Decision) {
	// A synchronous standby that stays connected lets the old primary acknowledge commits during the election, and the
	// winner would lack them (rule R15).
	if k.leavesHolder {
		if d, ok := disconnectFromExpiredLeader(v, c); ok {
			return ObstacleStillConnected, d
		}
	}
	// The previous leader shut down cleanly and still has all of its WAL. Taking over with less would lose commits without
	// need (invariant I15).
	if k.awaitsLastLeader && missingWALBytes(v) > 0 {
		if last := resumableLastLeader(v, c); last != "" {
			return ObstacleLacksWAL, awaitLastLeader(v, last)
		}
	}
	mayYield := k.runsElection && !k.isForced && !k.acquire.Bootstrap
	// An ineligible node would fail as the primary, lose more commits than allowed, or continue abandoned WAL.
	// No node is eligible in a DCS that the cluster has left.
	if k.checksEligibility {
		if why := whySelfIneligible(v, c, k.isNamed); why.Applies() {
			// Its WAL must not keep the other members from being elected.
			if mayYield && v.Self.isExcluded() {
				if d, ok := passWALToSuccessor(v, c, false); ok {
					d.Ineligibility = why.String() + "; " + d.Detail
					d.Reason, d.Detail = ReasonNotEligible, textIneligible+d.Ineligibility
					return ObstacleIneligible, d
				}
			}
			return ObstacleIneligible, k.decideIneligible(v, why)
		}
	}
	// Until the lease is released, expires or is revoked, its holder may accept writes, and there would be two primaries
	// (rule R4). Lease.CheckAcquire in package lease decides when a lease has ended; one that was renewed in a pause never
	// expires.
	if !v.Lease.MayAcquire() {
		return ObstacleLeaseHeld, awaitLeaseExpiry(v)
	}
	// Without a head start for the target of a switchover, whichever member is fastest would become the leader.
	if k.awaitsTarget {
		if d, ok := deferToReleaseTargetOrWAL(v, c); ok {
			return ObstacleReserved, d
		}
	}
	// Without an election, a member could take over although another one has more WAL.
	if k.runsElection {
		if k.winsTies {
			v = withoutTiedReplicas(v)
		}
		if d, ok := waitUnlessElectionWon(v, c, k.isForced); ok {
			return ObstacleElection, d
		}
		// A degraded winner first offers its lead in WAL to a sound member, which serves clients better.
		if mayYield && whyDegraded(v, v.Self.Name).Applies() && !failoverNamesThisNode(v) {
			if d, ok := passWALToSuccessor(v, c, true); ok {
				d.Detail = "this node is degraded; " + d.Detail
				return ObstacleElection, d
			}
		}
	}
	// A DCS that was restored from a backup can show a free lease although a later leader is running or has more commits
	// (rule R17).
	if why := whyRecordMayBeOutdated(v); why.Applies() {
		return ObstacleUnconfirmed, awaitLeaseRecordConfirmation(v, why)
	}
	// With synchronous replication, an acknowledged commit may exist only on standbys that this node has not heard from
	// (rule R15).
	if why := whyNoQuorum(v, c); why.Applies() && mustProveAllCommits(v, c, k.acquire) {
		d := ineligibleBecause(why)
		d.PollPeers, d.Wake = true, LeaderlessCycleInterval/2
		return ObstacleNoQuorum, d
	}
	// In failsafe mode, a holder that cannot reach the DCS keeps accepting writes while enough members consent. Only their
	// votes show that they no longer do (rule R13).
	if v.Lease.NeedVotes {
		return ObstacleVotes, requestVotes(v)
	}
	// As the leader, this node would bring back the old major version, and the commits since the upgrade would be lost
	// (invariant I24).
	acceptsOldVersion := k.acquire.RevertUpgrade || operatorForcedThisNode(v)
	if why := whyDataMayPredateUpgrade(v); why.Applies() && !acceptsOldVersion {
		return ObstacleOldVersion, ineligibleBecause(why)
	}
	// Each attempt costs DCS requests and an epoch, so a failure that persists must not be retried in every cycle.
	if wait := v.Lease.AcquireBackoff; wait > 0 {
		return ObstacleBackoff, Decision{Reason: ReasonWaitLease, Wake: wait, Detail: fmt.Sprintf(
			"acquiring the lease failed repeatedly (%s); retrying in %v", v.Lease.AcquireError, roundForDisplay(wait))}
	}
	return ObstacleNone, Decision{}
}

// mustProveAllCommits reports whether this node must prove that it has every acknowledged commit before acquisition a.
func mustProveAllCommits(v View, c Config, a Acquire) bool {
	changesSystem := a.NewSystem || a.RevertUpgrade || hasClaimedBootstrap(v) // The sync key describes other data.
	wantsBackup := v.Server.Restore.Present && operatorForcedThisNode(v)
	wantsSnapshot := IsRolledBack(v) && acceptsRolledBackData(v)
	acceptsLoss := isForcedTakeover(v, c) || wantsBackup || wantsSnapshot
	staysLeader := v.Lease.Unreleased // It gave that proof when it acquired the record that it still holds.
	return !changesSystem && !acceptsLoss && !staysLeader
}

const textIneligible = "no leader, and this node cannot be promoted: "

// ineligibleDecision returns the decision of a node that may not become the leader.
func ineligibleDecision(detail string) Decision {
	return Decision{Reason: ReasonNotEligible, Obstacle: ObstacleIneligible, Detail: detail, Wake: time.Second}
}

// ineligibleBecause is like ineligibleDecision for a node in a cluster without a leader.
func ineligibleBecause(why Cause) Decision {
	d := ineligibleDecision(textIneligible + why.String())
	d.Ineligibility = why.String()
	return d
}

// IneligibilityDetail returns Detail without the introduction of an ineligible member, for use in a sentence about that
// member.
func (d Decision) IneligibilityDetail() string { return cmp.Or(d.Ineligibility, d.Detail) }

// decideIneligible returns the decision of a candidate that has turned out to be ineligible.
func (k candidacy) decideIneligible(v View, why Cause) Decision {
	d := ineligibleBecause(why)
	if k.ineligibleIntro != "" {
		d = ineligibleDecision(k.ineligibleIntro + why.String())
	}
	if k.acquire.Bootstrap {
		return d // An empty DCS records no promotion that the other members could disprove.
	}
	return decideAsNonCandidate(v, d)
}

// decideAsNonCandidate completes the decision d of a node that leaves the lease to others. The node still polls them.
// It may be disqualified only by a promotion that was recorded in the DCS but never happened, and only their responses
// can show that. Without them, the cluster could stay without a leader.
func decideAsNonCandidate(v View, d Decision) Decision {
	d.PollPeers, d.Wake = !PeersPolledRecently(v), time.Second
	return d
}
