package policy

import "time"

// requestDue reports whether the failover request, if any, is unscheduled or has reached its scheduled time.
func requestDue(v View) bool { return v.Cluster.Failover.ScheduledAt.IsZero() || v.ScheduledIn <= 0 }

// dueFor returns how long the request has been due.
func dueFor(v View) time.Duration {
	if v.Cluster.Failover.ScheduledAt.IsZero() {
		return v.RequestedFor
	}
	return min(v.RequestedFor, -v.ScheduledIn)
}

// namesThisNode reports whether an unscheduled request names this node as the candidate.
func namesThisNode(v View) bool {
	r := v.Cluster.Failover
	return r.Err == nil && r.Candidate == v.Self.Name && r.ScheduledAt.IsZero()
}

// requestOverrules reports whether the operator requested a failover (a request that names no leader) knowing that the
// cluster has no leader: the request is newer than the previous leader's last write. Such a request overrides WAL
// positions. A request for which a leader was demoted does not.
func requestOverrules(v View, c Config) bool {
	r := v.Cluster.Failover
	if r.Err != nil || r.Candidate == "" || r.Leader != "" || !r.ScheduledAt.IsZero() {
		return false
	}
	if v.Lease.Held || v.Lease.Metadata.End.LSN == 0 {
		return v.RequestedFor <= v.Lease.VersionAge
	}
	return v.RequestedFor+shortInterval < v.Lease.VersionAge && v.Lease.VersionAge > targetTimeout(c)
}

// forcedTakeover reports whether this node takes over regardless of the other members' WAL, because an operator
// requested it or no other member can.
func forcedTakeover(v View, c Config) bool {
	return namesThisNode(v) && requestOverrules(v, c) || v.Lease.SoleCandidate && !v.Cluster.Failover.Requested()
}
