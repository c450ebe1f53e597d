package policy

import (
	"cmp"
	"fmt"
	"strings"
	"time"
)

// ineligibleCandidateTimeout is how long a candidate may be ineligible before it refuses the request that names it.
const ineligibleCandidateTimeout = 5 * time.Second

// FailsafeRemedy tells an operator what to do when a failover lacks the votes of the failsafe list (R13).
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
	named := r.Candidate == name || r.Candidate == "" && isLeader
	requested := r.Requested() && failoverRequestDue(v) && valid && named
	return c.Dynamic.ManualFailover && name != lastLeader(v) && !requested
}

// hasHandedOver reports whether the leader of a switchover request has stopped in order, so that the candidate can take
// over without loss. Only the candidate itself checks its WAL.
func hasHandedOver(v View, leader, candidate string) bool {
	if p, ok := peerByName(v, leader); ok && p.Patroni {
		// Patroni does not write the lease record, so only its response shows that it has not failed. The leader race
		// polls it before it acquires the lease, and waits while it still runs a primary.
		return p.Reachable || !peersFresh(v)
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
// operator. While the cluster has a leader, the leader does that (see handleSwitchover). d is the decision without a
// refusal.
func refuseFailover(v View, c Config, d Decision) Decision {
	leaderless := v.Cluster.Leader.Name == "" || v.Lease.mayAcquire()
	idle := len(d.Actions) == 0 && !v.Lease.Open && !v.Stopping
	if !failoverNamesThisNode(v) || !leaderless || !idle || v.Store.Failed {
		return d
	}
	why := whyFailoverRefused(v, c, d)
	if why == "" {
		return d
	}
	why = fmt.Sprintf("%s cannot become the leader: %s", v.Self.Name, why)
	return Decision{Reason: ReasonRequestRefused, Detail: why, Actions: []Action{ClearFailover{Why: why}},
		Wake: leaderlessCycleInterval}
}

// whyFailoverRefused returns why the request has to be refused, or "" if it may still succeed.
func whyFailoverRefused(v View, c Config, d Decision) string {
	f := v.Failsafe
	if why := f.whyNoVote(v.Self.Name); why != "" {
		return why + "; " + FailsafeRemedy
	}
	polledSinceRequest := f.Polled && !f.Voting && f.SinceVoteRequest <= v.RequestedFor
	if d.Reason == ReasonWaitVotes && polledSinceRequest {
		refusals := make([]string, len(f.Refused))
		for i, r := range f.Refused {
			refusals[i] = r.Member + ": " + r.Why
		}
		return fmt.Sprintf("failsafe votes are missing (%s); %s", strings.Join(refusals, "; "),
			FailsafeRemedy)
	}
	// A grant to a leader that has died expires within a ttl, like its lease. One that lasts longer was renewed.
	granted := f.GrantedTo != "" && (!v.Lease.Acquirable || f.GrantedToPatroni)
	if granted && v.RequestedFor+f.GrantRemaining > c.Dynamic.TTL {
		return fmt.Sprintf("%s is running on a failsafe grant of this member; restore its access to the DCS or stop "+
			"it, then repeat the failover", f.GrantedTo)
	}

	// After a release, the candidate and then the previous leader each have releaseTargetTimeout to acquire the lease.
	handingOver := v.Lease.Present && !v.Lease.Held && v.timeSinceRelease() <= 2*releaseTargetTimeout(c)
	if v.RequestedFor <= ineligibleCandidateTimeout || handingOver {
		return ""
	}
	switch d.Reason {
	case ReasonWaitMembers:
		if needsOperator := v.Doubt.StateLost || v.Doubt.InMinority; needsOperator && !failoverRequestedAfterRestore(v) {
			return "the request is older than the doubt about the lease record; " + d.Detail
		}
	case ReasonNotEligible, ReasonWaitTarget, ReasonRestored, ReasonForeignData, ReasonDataProblem:
		return d.IneligibilityDetail()
	}
	return ""
}
