package policy

import "slices"

// decideShutdown decides while the agent is shutting down: it hands leadership to the best member and stops PostgreSQL.
// While the cluster is paused, it leaves PostgreSQL running and keeps the lease.
func decideShutdown(v View, c Config) Decision {
	done := Decision{Reason: ReasonStopped, Detail: "shutdown complete", Exit: true}
	if c.Dynamic.Pause {
		// Until the lease is renewed as paused, the guard still has a deadline and would stop the primary.
		hasDeadline := v.Lease.IsHeldByThisNode() && !v.Lease.NoDeadline
		if hasDeadline && !v.Store.Failed && v.StoppingFor < c.Dynamic.RetryTimeout {
			return Decision{Reason: ReasonStopping, Detail: "shutting down; renewing the lease as paused",
				Actions: []Action{Renew{}}, Wake: LeaderlessCycleInterval}
		}
		done.Detail = "shutting down; PostgreSQL and the lease are left unchanged because the cluster is paused"
		return done
	}
	mustRelease := v.Lease.Open || v.Lease.Unreleased && mayReleaseUnconfirmedLease(v)
	running := v.Server.Process == ProcessRunning
	switch {
	case v.Lease.Open && running && v.Server.MayAcceptWrites():
		return decideLeaderShutdown(v, c)
	case v.Server.Process == ProcessUnknown: // A server may still be running. The agent's stop timeout ends this wait.
		d := Decision{Reason: ReasonStopping, Detail: "shutting down; the guard process is not responding",
			Wake: LeaderlessCycleInterval}
		if v.Server.isResponsiveReplica() {
			d = detachFromUpstream(v, d, "") // The old upstream may return with different WAL meanwhile.
		}
		return d
	case running:
		return Decision{Reason: ReasonStopping, Detail: "shutting down; stopping PostgreSQL", Actions: []Action{Stop{}},
			Wake: LeaderlessCycleInterval}
	case mustRelease && v.Store.IsReachable():
		r := releaseAction(v)
		return Decision{Reason: ReasonReleasing, Detail: "shutting down; releasing the lease to " + nameOrAnyMember(r.Target),
			Actions: []Action{r}, Wake: LeaderlessCycleInterval}
	}
	return done
}

// decideLeaderShutdown shuts the primary down in favor of the best standby that streams from it. Unlike a switchover, it
// proceeds without such a standby, because the agent has to exit.
func decideLeaderShutdown(v View, c Config) Decision {
	d := Decision{Reason: ReasonStopping, Detail: "shutting down; choosing a switchover candidate"}
	if !PeersPolledRecently(v) && !v.Store.Failed {
		d.PollPeers, d.Wake = true, LeaderlessCycleInterval
		return d
	}
	all, target := EvaluateCandidates(v, c), ""
	// A standby that streams may only have fallen behind in a burst of WAL. Without the DCS, it could not take over anyway.
	mayCatchUp := slices.ContainsFunc(all, func(p Candidate) bool { return p.Eligible || p.Transient && p.Connected && !v.Store.Failed })
	switch best := bestCandidate(all); {
	case best.Eligible && best.Connected:
		target, d.Detail = best.Name, "shutting down; switching over to "+best.Name
	case mayCatchUp && v.StoppingFor < targetConnectTimeout:
		d.Detail, d.PollPeers, d.Wake = "shutting down; waiting for a member to catch up with this node", true, LeaderlessCycleInterval
		return d
	case c.Dynamic.ManualFailover:
		d.Detail = "shutting down; no member takes over, because failover is manual"
	default:
		d.Detail = "shutting down without a switchover candidate (" + describeRejections(all) + ")"
	}
	d.Actions = []Action{Demote{Target: target, Force: true}}
	return d
}
