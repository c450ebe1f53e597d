package policy

// decideShutdown decides while the agent is shutting down: it hands leadership to the best member and stops PostgreSQL.
// While the cluster is paused, it leaves PostgreSQL running and keeps the lease.
func decideShutdown(v View, c Config) Decision {
	done := Decision{Reason: ReasonStopped, Detail: "shutdown complete"}
	if c.Dynamic.Pause {
		// Until the lease is renewed as paused, the guard still has a deadline and would stop the primary.
		holds := v.Lease.Open && v.Lease.Verdict == VerdictHeld
		if holds && !v.Lease.NoDeadline && !v.Store.Failed && v.StoppingFor < c.Dynamic.RetryTimeout {
			return Decision{Reason: ReasonStopping, Detail: "shutting down; renewing the lease as paused",
				Actions: []Action{Renew{}}, Wake: leaderlessCycleInterval}
		}
		done.Detail = "shutting down; PostgreSQL and the lease are left unchanged because the cluster is paused"
		return done
	}
	mustRelease := v.Lease.Open || v.Lease.Unreleased && mayRelease(v)
	running := v.Server.Process == ProcessRunning
	switch {
	case v.Lease.Open && running && (v.Server.Role == RolePrimary || v.Server.StartedAs == RolePrimary):
		return decideLeaderShutdown(v, c)
	case v.Server.Process == ProcessUnknown: // a server may still be running; Run eventually times out
		d := Decision{Reason: ReasonStopping, Detail: "shutting down; the guard process is not responding", Wake: leaderlessCycleInterval}
		if v.Server.Responsive && v.Server.Role == RoleReplica {
			d = detachFromUpstream(v, d, "") // the old upstream may return with different WAL meanwhile
		}
		return d
	case running:
		return Decision{Reason: ReasonStopping, Detail: "shutting down; stopping PostgreSQL", Actions: []Action{Stop{}},
			Wake: leaderlessCycleInterval}
	case mustRelease && !v.Store.Failed && v.Store.Known:
		r := releaseAction(v)
		return Decision{Reason: ReasonReleasing, Detail: "shutting down; releasing the lease to " + nameOrAnyMember(r.Target),
			Actions: []Action{r}, Wake: leaderlessCycleInterval}
	}
	return done
}

func decideLeaderShutdown(v View, c Config) Decision {
	d := Decision{Reason: ReasonStopping, Detail: "shutting down; choosing a switchover candidate"}
	if !peersFresh(v) && !v.Store.Failed {
		d.PollPeers, d.Wake = true, leaderlessCycleInterval
		return d
	}
	best := bestCandidate(EvaluateCandidates(v, c))
	if best.Eligible && !best.Connected && v.StoppingFor < targetConnectTimeout {
		d.Detail, d.Wake = "shutting down; waiting for an eligible member to stream from this node", leaderlessCycleInterval
		return d
	}
	target := ""
	if best.Eligible && best.Connected {
		target = best.Name
	}
	d.Detail = "shutting down; switching over to " + nameOrAnyMember(target)
	if c.Dynamic.ManualFailover && target == "" {
		d.Detail = "shutting down; no member takes over, because failover is manual"
	}
	d.Actions = []Action{Demote{Target: target, Force: true}}
	return d
}
