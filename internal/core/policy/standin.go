package policy

import "slices"

// The only synchronous standbys may be members that cannot be promoted, because the others were down or did not qualify. After the
// loss of the leader, a member that the sync key does not name then stands in for them. They pass it their WAL (passwal.go).
//
// Safety: it is elected like the unlisted candidate of a manual failover, which also accepts no loss. It needs one more member for its
// quorum (whyNoQuorum), and takes no part in an early failover. If it is not in the failsafe list, it needs a whole quorum of votes from
// the members that are (rule R13).

// IsStandIn reports whether a member may be elected although the sync key does not name it, because no synchronous standby can be
// promoted. A Patroni member would neither disconnect nor pass on its WAL.
func IsStandIn(v View, c Config, name string) bool {
	s := v.Cluster.Sync
	isElection := v.Lease.Present && v.Lease.MayAcquire() && !v.Cluster.HasPatroniMember()
	if !isElection || !syncKeyRestrictsPromotion(s, c) || s.Names(name) || len(s.Standbys) == 0 {
		return false
	}
	excluded := len(slices.DeleteFunc(slices.Clone(v.Peers), func(p Peer) bool { return !s.IsVoter(p.Name) || !peerIsExcluded(v, p) }))
	if s.IsVoter(v.Self.Name) && v.Self.isExcluded() {
		excluded++
	}
	return excluded == len(s.Standbys)
}

// isExcluded reports whether this node leaves the lease to others, however much WAL it has.
func (s Self) isExcluded() bool {
	return s.shouldNotLead() || s.Tags.NoFailover() || s.Collations.Mismatch.Applies()
}

// peerIsExcluded is Self.isExcluded for another member.
func peerIsExcluded(v View, p Peer) bool {
	return p.Ineligible || p.Tags.NoFailover() || peerCollationMismatch(v, p.Name).Applies()
}

// startStandIn starts the server of a member that has returned after the loss of the leader, because only a running standby
// receives WAL.
func startStandIn(v View, c Config) (Decision, bool) {
	needsWAL := IsStandIn(v, c, v.Self.Name) && !v.Self.isExcluded() && walDonor(v, c) != ""
	if !needsWAL || !v.Server.isStoppedWithData() || v.Cluster.Failover.Requested() {
		return Decision{}, false
	}
	d := Decision{Reason: ReasonNoLeader, Wake: LeaderlessCycleInterval,
		Detail: "no leader, and no synchronous standby can be promoted; starting PostgreSQL read-only to receive their WAL"}
	return StartTaskUnlessBackingOff(v, TaskStartReplica, d, StartReplica{}), true
}
