package policy

import (
	"fmt"
	"time"
)

// An election, a bootstrap or an operator's request chooses the next leader. This file checks whether the chosen member may
// acquire the lease now. The conditions are the same however it was chosen.

// obstacle is what keeps a member from acquiring the lease.
type obstacle int

const (
	noObstacle          obstacle = iota
	obstacleLeaseHeld            // the holder may still accept writes (rule R4)
	obstacleUnconfirmed          // the DCS may have forgotten a later leader (rule R17)
	obstacleNoQuorum             // this member may lack an acknowledged commit (rule R15)
	obstacleVotes                // the holder may be running on failsafe grants (rule R13)
	obstacleOldVersion           // the cluster may have been upgraded without this member (invariant I24)
	obstacleBackoff              // recent attempts have failed
)

// whyNotAcquire returns the first obstacle to acquisition a, and a description of it.
func whyNotAcquire(v View, c Config, a Acquire) (obstacle, string) {
	if !v.Lease.mayAcquire() {
		return obstacleLeaseHeld, v.Lease.AcquireDetail
	}
	if why := whyRecordMayBeOutdated(v); why != "" {
		return obstacleUnconfirmed, why
	}
	if why := whyNoQuorum(v, c); why != "" && needsEveryCommit(v, c, a) {
		return obstacleNoQuorum, why
	}
	if v.Lease.NeedVotes {
		return obstacleVotes, v.Lease.AcquireDetail
	}
	// As the leader, this node would bring back the old version, and the commits since the upgrade would be lost.
	acceptsOldVersion := a.RevertUpgrade || failoverRequestedAfterRestore(v)
	if why := whyVersionMayBeOld(v); why != "" && !acceptsOldVersion {
		return obstacleOldVersion, why
	}
	if v.Lease.AcquireBackoff > 0 { // Each attempt costs DCS requests and an epoch.
		return obstacleBackoff, fmt.Sprintf("acquiring the lease failed repeatedly (%s); retrying in %v",
			v.Lease.AcquireError, roundForDisplay(v.Lease.AcquireBackoff))
	}
	return noObstacle, ""
}

// needsEveryCommit reports whether this node must prove that it has every acknowledged commit before acquisition a.
func needsEveryCommit(v View, c Config, a Acquire) bool {
	changesSystem := a.NewSystem || a.RevertUpgrade || hasClaimedBootstrap(v) // The sync key describes other data.
	wantsBackup := v.Server.Restore.Present && failoverRequestedAfterRestore(v)
	wantsSnapshot := IsRolledBack(v) && acceptsRolledBackData(v)
	acceptsLoss := isForcedTakeover(v, c) || wantsBackup || wantsSnapshot
	staysLeader := v.Lease.Unreleased // It gave that proof when it acquired the record that it still holds.
	return !(changesSystem || acceptsLoss || staysLeader)
}

// tryAcquire returns the decision to carry out a, with the given detail, or the next step toward removing an obstacle. No
// other function puts an Acquire into a decision, and none takes it out.
func tryAcquire(v View, c Config, a Acquire, detail string) Decision {
	switch o, why := whyNotAcquire(v, c, a); o {
	case obstacleLeaseHeld:
		return waitForLease(v)
	case obstacleNoQuorum:
		return Decision{Reason: ReasonNotEligible, Detail: textIneligible + why, PollPeers: true, Wake: leaderlessCycleInterval / 2}
	case obstacleVotes:
		return requestVotes(v)
	case obstacleOldVersion:
		return Decision{Reason: ReasonNotEligible, Detail: textIneligible + why, Wake: time.Second}
	case obstacleUnconfirmed:
		return awaitConfirmation(v, why)
	case obstacleBackoff:
		return Decision{Reason: ReasonWaitLease, Detail: why, Wake: v.Lease.AcquireBackoff}
	}
	reason := ReasonAcquiring
	if hasClaimedBootstrap(v) {
		reason = ReasonBootstrapping
	}
	return Decision{Reason: reason, Detail: detail, Actions: []Action{a}, Wake: leaderlessCycleInterval}
}
