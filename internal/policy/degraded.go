package policy

// A degraded member can be promoted, but would serve clients worse than a sound one; see problem.Code.Degrades.
//
// Safety: in an election, degradation only breaks a tie between members with the same WAL. It makes no member eligible
// or ineligible, so it can neither lose a commit nor leave the cluster without a candidate.

// degradation returns why a member is degraded, or "". Even this node's own state is taken from the DCS. If each member
// used what only it knows, two of them could rank each other first and wait forever.
func degradation(v View, name string) string {
	m, _ := v.Cluster.Member(name)
	return m.Degraded
}

// compareSoundFirst sorts degraded members last.
func compareSoundFirst(a, b Peer) int {
	return compareTrueFirst(a.Degraded == "", b.Degraded == "")
}

// switchoverNeedsSoundMember reports whether the running primary is asked for a switchover that must not promote a
// degraded member. The request restricts nothing once the primary is lost.
func switchoverNeedsSoundMember(v View) bool {
	r := v.Cluster.Failover
	isSwitchover := r.Leader != "" && runsPrimary(v)
	isDue := isSwitchover && failoverRequestDue(v)
	return isDue && !r.AllowDegraded
}
