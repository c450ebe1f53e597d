package policy

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// handleSwitchover carries out the request in the failover key, on the leader. A request that cannot be carried out is
// cleared, and the reason is reported.
func handleSwitchover(v View, c Config) (Decision, bool) {
	r := v.Cluster.Failover
	if r.Err != nil || !r.Requested() {
		return Decision{}, false
	}
	drop := func(format string, args ...any) (Decision, bool) {
		return refuseAsLeader(v, format, args...), true
	}
	scheduled := !r.ScheduledAt.IsZero()
	preparation, begun := preparationFor(v, RequestSwitchover)
	switch {
	case r.Leader != "" && r.Leader != v.Self.Name:
		return drop("the request names %q as the leader, but the leader is %q", r.Leader, v.Self.Name)
	case r.Candidate == v.Self.Name:
		return drop("the candidate %q is already the leader", r.Candidate)
	case scheduled && c.Dynamic.Pause:
		return Decision{}, false
	case scheduled && v.ScheduledIn > 0:
		return Decision{Reason: ReasonScheduled, Service: ServicePrimaryUnsettled,
			Detail: fmt.Sprintf("this node is the leader; a switchover is scheduled in %v", v.ScheduledIn.Round(time.Second)),
			Wake:   min(v.ScheduledIn, c.Dynamic.LoopWait)}, true
	case scheduled && !begun && v.ScheduledIn < -c.Dynamic.LoopWait*3/2:
		return drop("the scheduled switchover is %v overdue", (-v.ScheduledIn).Round(time.Second))
	case r.Candidate == "" && c.Dynamic.Pause:
		return drop("a switchover needs a candidate while the cluster is paused")
	case v.LastTask.HasFailed(TaskDemote) && v.LastTask.Ago < timeSinceFailoverRequestDue(v):
		return drop("the demotion failed: %s", v.LastTask.Failed)
	case !scheduled && !begun && v.RequestedFor > switchoverStartTimeout:
		return drop("the leader could not begin it within %v; repeat the request if it is still needed", switchoverStartTimeout)
	case preparation.Failed != "":
		return drop("%s", preparation.Failed)
	case preparation.Running() && !v.Self.StepDown.Applies():
		return Decision{Reason: ReasonSwitchover, Detail: "switchover requested"}, true
	}
	waited := timeSinceFailoverRequestDue(v)
	if preparation.Done { // Another candidate may not have caught up, so the prepared one is kept.
		r.Candidate, waited = preparation.Member, preparation.Ago
	}
	if !PeersPolledRecently(v) {
		return Decision{Reason: ReasonSwitchover, Detail: "switchover requested; polling the other members", PollPeers: true,
			Wake: time.Second}, true
	}
	all := EvaluateCandidates(v, c)
	if r.Site != "" {
		all = slices.DeleteFunc(all, func(p Candidate) bool { return p.Site != r.Site })
	}
	to := bestCandidate(all)
	if r.Candidate != "" {
		to = candidateByName(all, r.Candidate)
	}
	// A standby that streams may only have fallen behind in a burst of WAL.
	isWorthWaiting := to.Connected || r.Candidate != "" || r.Site != ""
	mayCatchUp := to.Eligible || to.Transient && isWorthWaiting
	switch {
	case mayHandOver(v, to):
		return handOverWhenPrepared(v, to), true
	case mayCatchUp && waited <= targetConnectTimeout:
		return awaitTargetStreaming(to.Name), true
	case r.Candidate == "" && r.Site != "":
		return drop("no member of site %s can be promoted: %s", r.Site, describeRejections(all))
	case r.Candidate == "":
		return drop("no other member can be promoted: %s", describeRejections(all))
	case to.Name == "":
		return drop("the candidate %q is not a running member", r.Candidate)
	}
	return drop("the candidate %q cannot be promoted: %s", r.Candidate, cmp.Or(to.Why, "it is not streaming from the leader"))
}

// refuseLeaderChange clears the switchover or failover request in the failover key, and leaves the reason for its sender.
func refuseLeaderChange(a ClearFailover) Decision {
	return Decision{Reason: ReasonRequestRefused, Detail: a.Why, Actions: []Action{a}, Wake: LeaderlessCycleInterval}
}

// refuseAsLeader also tells the sender whether the request has changed nothing. The view holds only the last task, and a
// start can follow a failed demotion, so any task that has ended since the request was due counts as a change.
func refuseAsLeader(v View, format string, args ...any) Decision {
	mayHaveDemoted := v.LastTask.Kind != TaskNone && v.LastTask.Ago < timeSinceFailoverRequestDue(v)
	return refuseLeaderChange(ClearFailover{Why: fmt.Sprintf(format, args...), Rejected: !mayHaveDemoted})
}

// switchoverStartTimeout is how long an immediate request may wait for the leader to begin it. It is shorter than the
// wait of the REST API, so the sender learns of the refusal.
const switchoverStartTimeout = 15 * time.Second

// refuseStalledSwitchover removes an immediate request that the leader cannot begin, because its server does not respond
// or a task is running. The request would otherwise be carried out when that ends, however much later. d is the decision
// without a refusal.
//
// Safety: this replaces only a decision that does nothing, and never after the demotion has begun.
func refuseStalledSwitchover(v View, d Decision) Decision {
	r := v.Cluster.Failover
	_, preparing := preparationFor(v, RequestSwitchover)
	immediate := r.Requested() && r.ScheduledAt.IsZero()
	isLeader := v.Lease.IsHeldByThisNode() && !v.Store.Failed
	steppingDown := v.Stopping || v.Task.Kind == TaskDemote || v.Task.Kind == TaskFence
	working := preparing || len(d.Actions) > 0 || d.PollPeers
	hopeless := v.Server.LockedOut.Applies() && v.Task.Kind == TaskNone
	overdue := hopeless || v.RequestedFor > switchoverStartTimeout
	stalled := !steppingDown && !working && overdue
	if !immediate || !isLeader || !stalled {
		return d
	}
	return refuseAsLeader(v, "%s cannot hand over (%s); repeat the request when that has ended, or stop its agent so that "+
		"another member takes over", v.Self.Name, d.Detail)
}

// targetConnectTimeout is how long a planned leader change waits for its target to stream from the leader.
const targetConnectTimeout = 5 * time.Second

// awaitTargetStreaming delays a switchover until the target streams. A clean shutdown sends the remaining WAL only to
// connected standbys, so handing over to any other member would lose acknowledged writes.
func awaitTargetStreaming(target string) Decision {
	return Decision{Reason: ReasonSwitchover,
		Detail: fmt.Sprintf("switchover requested; waiting for %s to stream from this node", target), PollPeers: true,
		Wake: LeaderlessCycleInterval}
}

// mayHandOver reports whether a member can take over without data loss. It must stream from the primary, so that it
// receives all WAL. In a standby cluster it only has to be running, because the remote cluster supplies the rest.
//
// Safety: the remote cluster may lack the last WAL of a primary that has just been demoted. A pgregent member then waits
// for it (invariant I15), but a Patroni member would take over at once.
func mayHandOver(v View, to Candidate) bool {
	wouldAbandonWAL := to.Patroni && v.Server.Process == ProcessNone
	getsRestFromRemote := isStandbyClusterReplica(v) && to.Running && !wouldAbandonWAL
	return to.Eligible && (to.Connected || getsRestFromRemote)
}

// handOverAction returns the action that hands the leadership to a candidate. A primary is shut down first, so that it
// sends its remaining WAL. A standby leader accepts no writes, and only has to release the lease.
func handOverAction(v View, to Candidate) Action {
	if isStandbyClusterReplica(v) {
		return Release{Target: to.Name}
	}
	return Demote{Target: to.Name}
}
