package policy

// A degraded member can be promoted, but would serve clients worse than a sound one; see problemcode.Degrades.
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
