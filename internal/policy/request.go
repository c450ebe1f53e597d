package policy

import "time"

// failoverRequestDue reports whether the failover request, if any, is unscheduled or has reached its scheduled time.
func failoverRequestDue(v View) bool {
	return v.Cluster.Failover.ScheduledAt.IsZero() || v.ScheduledIn <= 0
}

// failoverRequestDueFor returns how long the request has been due.
func failoverRequestDueFor(v View) time.Duration {
	if v.Cluster.Failover.ScheduledAt.IsZero() {
		return v.RequestedFor
	}
	return min(v.RequestedFor, -v.ScheduledIn)
}

// failoverNamesThisNode reports whether an unscheduled request names this node as the candidate.
func failoverNamesThisNode(v View) bool {
	r := v.Cluster.Failover
	return r.Err == nil && r.Candidate == v.Self.Name && r.ScheduledAt.IsZero()
}

// failoverOverridesChecks reports whether the operator requested a failover (a request that names no leader) knowing
// that the cluster has no leader: the request is newer than the previous leader's last write. Such a request overrides
// WAL positions. A request for which a leader was demoted does not.
func failoverOverridesChecks(v View, c Config) bool {
	r := v.Cluster.Failover
	if !r.Forces(r.Candidate) {
		return false
	}
	// One read can return both the request and the leader's reaction to it, so the request must be clearly newer.
	isNewer := v.RequestedFor+leaderlessCycleInterval < v.Lease.VersionAge
	switch {
	case v.Lease.Held:
		return isNewer
	case v.Lease.Metadata.End.LSN == 0:
		return v.RequestedFor <= v.Lease.VersionAge
	}
	return isNewer && v.Lease.VersionAge > releaseTargetTimeout(c)
}

// isForcedTakeover reports whether this node takes over regardless of the other members' WAL, because an operator
// requested it or no other member can.
func isForcedTakeover(v View, c Config) bool {
	return failoverNamesThisNode(v) && failoverOverridesChecks(v, c) || v.Lease.SoleCandidate && !v.Cluster.Failover.Requested()
}
