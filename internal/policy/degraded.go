package policy

import (
	"time"

	"github.com/pgregent/pgregent/postgres/wal"
)

// A degraded member can be promoted, but would serve clients worse than a sound one; see problem.Code.Degrades.
//
// Safety: in an election, degradation only breaks a tie between members with the same WAL. It makes no member eligible
// or ineligible, so it can neither lose a commit nor leave the cluster without a candidate.

// whyDegraded returns why a member is degraded. Even this node's own state is taken from the DCS. If each member
// used what only it knows, two of them could rank each other first and wait forever.
func whyDegraded(v View, name string) Cause {
	m, _ := v.Cluster.Member(name)
	return Cause(m.Degraded)
}

// compareDegradedLast sorts degraded members last.
func compareDegradedLast(a, b Peer) int {
	return compareTrueFirst(!a.Degraded.Applies(), !b.Degraded.Applies())
}

// switchoverExcludesDegraded reports whether the running primary is asked for a switchover that must not promote a
// degraded member. The request restricts nothing once the primary is lost.
func switchoverExcludesDegraded(v View) bool {
	r := v.Cluster.Failover
	isSwitchover := r.Leader != "" && runsPrimary(v)
	isDue := isSwitchover && failoverScheduleReached(v)
	return isDue && !r.AllowDegraded
}

// sharedWALTimeout is how long a degraded member waits for a sound one to disconnect, and to report the WAL that it was
// sent.
const sharedWALTimeout = 2 * time.Second

// shareWALWithHealthyMember runs on a degraded member that has won an election only because it has more WAL. Under write
// load, that is a matter of chance. It sends the difference to the best sound member, which then wins the tie. There is
// one attempt for each disconnection from a leader; if it fails, this member is promoted.
//
// Safety: the recipient is still elected by the usual rules, on the position that it reports itself. Both members have
// disconnected from the leader (rule R15), so the added WAL acknowledges no commit, and a position that the recipient
// reported earlier still covers every commit that it has acknowledged.
func shareWALWithHealthyMember(v View, c Config) (Decision, bool) {
	isUnwanted := whyDegraded(v, v.Self.Name).Applies() && !failoverNamesThisNode(v)
	if !isUnwanted || !v.Server.Disconnected {
		return Decision{}, false
	}
	d := Decision{Reason: ReasonNotBest, PollPeers: true, Wake: minRevokeInterval}
	last := v.LastTask
	if last.Kind != TaskDisconnect {
		hasSent := last.succeeded(TaskSendWAL)
		d.Detail = "this node is degraded; waiting for " + last.Member + " to report the WAL that it was sent"
		return d, hasSent && last.Ago < sharedWALTimeout
	}
	end := v.Server.Branch.End
	for _, p := range EvaluateCandidates(v, c) {
		isSound := p.Eligible && !p.Degraded.Applies()
		isBehind := p.End.Timeline == end.Timeline && p.End.LSN < end.LSN
		if !isSound || !isBehind {
			continue
		}
		if !p.Running || end.LSN-p.End.LSN > wal.MaxTransfer {
			continue
		}
		if !p.Disconnected {
			d.Detail = "this node is degraded; waiting for " + p.Name + " to disconnect from the leader"
			return d, last.Ago < sharedWALTimeout
		}
		d.Detail = "this node is degraded; sending " + p.Name + " the WAL that it needs to be promoted instead"
		d.Actions = []Action{SendWAL{Member: p.Name, From: p.End, To: end.LSN}}
		return d, true
	}
	return Decision{}, false
}
