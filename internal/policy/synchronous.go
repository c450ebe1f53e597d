package policy

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/ancestry"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/postgres/wal"
)

// With synchronous replication, the sync key determines who may be promoted when its leader is gone: that leader or one
// of the listed standbys. In quorum mode the standby must also be at least as advanced as a quorum of the others. The
// key is read together with the lease record, and the acquisition is conditional on its version.

// hasAllWAL reports whether a member whose WAL ends at the given position has every commit, because the previous leader
// recorded the end of its WAL when it released the lease. A Patroni member that has been the leader since leaves the
// lease record unchanged, but updates the status key.
func hasAllWAL(v View, at wal.LSN) bool {
	l := v.Lease
	return l.Present && !l.Held && l.Metadata.End.LSN != 0 && at >= l.Metadata.End.LSN && lagBehindLeader(v, l.Metadata.End.LSN) == 0
}

// LossAssessment describes how much of the previous leader's data a member has when it acquires the lease.
type LossAssessment struct {
	// Complete indicates that the previous leader recorded the end of its WAL and the member has all of it.
	Complete bool
	// Synchronous indicates that synchronous replication guarantees that no acknowledged commit is missing.
	Synchronous bool
	// MissingBytes is the number of bytes of WAL that are known to be missing.
	MissingBytes int64
	// RolledBack names a member that has lost WAL: this node, or else the last primary. It is empty if neither has.
	RolledBack string
}

// AssessLoss returns the LossAssessment for this node if it acquires the lease now.
func AssessLoss(v View, c Config) LossAssessment {
	end := v.Server.Branch.End.LSN
	i := LossAssessment{Complete: hasAllWAL(v, end), MissingBytes: max(missingWALBytes(v), lagBehindLeader(v, end))}
	i.Synchronous = c.Dynamic.SynchronousMode != "" && v.Cluster.Sync.Leader != "" && !i.Complete &&
		whyMayLackCommits(v, c, v.Self.Name, end) == "" && whyNoQuorum(v, c) == ""
	if IsRolledBack(v) {
		return LossAssessment{MissingBytes: max(i.MissingBytes, lostWALBytes(v)), RolledBack: v.Self.Name}
	}
	last := flushedWAL(v).Primary
	if p, _ := peerByName(v, last); p.RolledBack || last == v.Lease.Holder && v.Lease.Metadata.RolledBack {
		i.RolledBack = last
	}
	return i
}

// whyMayLackCommits returns why a member whose WAL ends at the given position may lack acknowledged commits. It returns
// "" if the member has them all or replication is asynchronous.
func whyMayLackCommits(v View, c Config, name string, at wal.LSN) string {
	s := v.Cluster.Sync
	// The holder maintains the key, so one without a leader has been damaged or is yet to be written. It names no standby.
	holderWasPrimary := v.Lease.Present && !v.Lease.Metadata.StandbyLeader && lastLeader(v) == v.Lease.Holder
	isElection := !runsPrimary(v) && !v.Cluster.HasPatroniMember()
	if s.Leader == "" && holderWasPrimary && isElection {
		s = cluster.Sync{Leader: v.Lease.Holder}
	}
	if c.Dynamic.SynchronousMode == "" || s.Leader == "" || strings.EqualFold(s.Leader, name) || s.IsVoter(name) ||
		hasAllWAL(v, at) || name == v.Self.Name && wasPromotedByForce(v) {
		return ""
	}
	return fmt.Sprintf(
		"it is not a synchronous standby of %s, so it may lack acknowledged commits",
		s.Leader)
}

// whyNoQuorum returns an explanation if too few other synchronous standbys are known not to be ahead of this node, and
// "" otherwise.
//
// The leader named in the sync key needs no quorum if it was also the last lease holder, because no member has written
// since. The key alone does not prove that: another member may have become the leader and failed before updating it,
// and its commits are then on the other standbys.
//
// A member without data does not count toward the quorum, because it may have acknowledged commits that this node lacks.
// That is not so if this node was the last lease holder: it had every commit when it acquired the lease, and later ones
// are its own. It would otherwise wait forever for standbys that it had begun to reinitialize. As a Patroni leader or a
// restore of the DCS can hide a later leader, all members in the sync key must then respond, and none may be ahead. The
// same applies to a member whose timeline this node has replaced with its own promotion.
func whyNoQuorum(v View, c Config) string {
	s, local := v.Cluster.Sync, v.Server.Branch.End
	if c.Dynamic.SynchronousMode == "" || s.Leader == "" || hasAllWAL(v, local.LSN) || wasPromotedByForce(v) ||
		strings.EqualFold(s.Leader, v.Self.Name) && v.Lease.Holder == v.Self.Name {
		return ""
	}
	hasLeft := v.Server.Disconnected || v.Server.Restore.Present // A restored backup has never followed the holder.
	if QuorumMustDisconnect(v, c) && !hasLeft {
		return "it has not disconnected from " + v.Lease.Holder + ", which may still be running"
	}
	have, unusable := 0, 0
	for _, p := range v.Peers {
		if !p.Reachable || !s.IsVoter(p.Name) && !strings.EqualFold(s.Leader, p.Name) {
			continue
		}
		if QuorumMustDisconnect(v, c) && !p.Disconnected && !peerHasNoData(v, p) && !p.Superseded {
			continue // It may still acknowledge a commit of the holder.
		}
		no := p.End.LSN <= local.LSN && p.End.Timeline <= local.Timeline && positionIsFinal(v, p) || onAbandonedBranch(v, p)
		if p.RolledBack {
			continue // It may have acknowledged commits beyond the position that it reports.
		}
		if mayHaveNewerBranch(v, p, v.Server.Branch) {
			continue
		}
		// A member of the old version has acknowledged no commit of the new one.
		if p.End.LSN != 0 && no || p.Superseded && positionIsFinal(v, p) {
			have++
		} else if peerHasNoData(v, p) || onReplacedTimeline(v, p) {
			unusable++
		}
	}
	if have >= s.Quorum || wasLastHolder(v, v.Self.Name) && have+unusable >= countOtherSyncMembers(s, v.Self.Name) {
		return ""
	}
	return fmt.Sprintf("it may lack acknowledged commits; too few other synchronous standbys are reachable and not "+
		"ahead of it (need %d, have %d)",
		s.Quorum, have)
}

// wasPromotedByForce reports whether this node was the last primary although the sync key does not name it. It failed
// between a forced failover and its first write of the key.
//
// Safety: the operator gave up the commits that it lacked at its promotion. All later ones are its own, because no other member
// has acquired the lease since. A Patroni member could have been the leader without doing so.
func wasPromotedByForce(v View) bool {
	s, own, last := v.Cluster.Sync, v.Server.Branch, v.Lease.Metadata.Promotion
	inSyncKey := s.IsVoter(v.Self.Name) || strings.EqualFold(s.Leader, v.Self.Name)
	if inSyncKey || v.Lease.Holder != v.Self.Name || v.Cluster.HasPatroniMember() {
		return false
	}
	return lastLeader(v) == v.Self.Name && last.Member() == v.Self.Name && promotionID(own.Promotions, own.End.Timeline) == last.ID
}

// wasLastHolder reports whether a member holds the lease record or has released it. If the DCS has lost the record, the
// newest one that this node has read applies.
func wasLastHolder(v View, name string) bool {
	if v.Lease.Present {
		return v.Lease.Holder == name
	}
	return v.Store.LastHolder == name
}

// countOtherSyncMembers returns the number of members in the sync key, including its leader, other than name.
func countOtherSyncMembers(s cluster.Sync, name string) int {
	n := 0
	for _, member := range append([]string{s.Leader}, s.Standbys...) {
		if !strings.EqualFold(member, name) {
			n++
		}
	}
	return n
}

// lacksQuorum reports whether, as far as this node can tell, a member has no quorum to acquire the lease. Such a member
// is not waited for. This node may be the previous leader, which needs no quorum.
func lacksQuorum(v View, c Config, p Peer) bool {
	s, have := v.Cluster.Sync, 0
	needsNone := strings.EqualFold(s.Leader, p.Name) && (v.Lease.Present || p.Patroni)
	if c.Dynamic.SynchronousMode == "" || s.Leader == "" || hasAllWAL(v, p.End.LSN) || needsNone {
		return false
	}
	branch := ancestry.Branch{History: p.History, End: p.End, Promotions: p.Promotions}
	self := Peer{Name: v.Self.Name, Reachable: true, End: v.Server.Branch.End, Promotions: v.Server.Branch.Promotions}
	for _, o := range append(slices.Clip(v.Peers), self) {
		votes := s.IsVoter(o.Name) || strings.EqualFold(s.Leader, o.Name)
		counts := !o.RolledBack && (!peerHasNoData(v, o) || wasLastHolder(v, p.Name)) && !mayHaveNewerBranch(v, o, branch)
		if o.Name != p.Name && o.Reachable && counts && votes && o.End.LSN <= p.End.LSN {
			have++
		}
	}
	return have < s.Quorum
}

// mayHaveNewerBranch reports whether a voter has left a candidate's branch and may have acknowledged commits since. The
// lease record shows which of two branches was abandoned. Once the DCS has lost it, timeline IDs and LSNs prove nothing,
// because a later leader may have continued the earlier timeline. Both members may also remember being the last leader.
func mayHaveNewerBranch(v View, voter Peer, candidate ancestry.Branch) bool {
	if v.Lease.Present || voter.Superseded || voter.End.LSN == 0 || voter.End.Timeline == 0 || !candidate.History.Known() {
		return false
	}
	ours, theirs := promotionID(candidate.Promotions, voter.End.Timeline), promotionID(voter.Promotions, voter.End.Timeline)
	otherPromotion := ours != "" && theirs != "" && ours != theirs
	return otherPromotion || !candidate.History.Contains(voter.End)
}

// positionIsFinal reports whether a member's WAL certainly ends at the position that it reported: it had read all of
// its local WAL, and it took the position after the previous leader could no longer write. An earlier position may miss
// an acknowledged commit that this node lacks. A stopped server proves nothing about when the position was taken,
// because a stalled agent may report an old one.
//
// A leader that stops renewing is fenced well before its lease may be acquired (see docs/safety.md). The factor 23/25
// of the ttl allows for clock drift. A member that has disconnected from the leader receives nothing more (rule R15).
func positionIsFinal(v View, p Peer) bool {
	unchangedFor := v.Lease.VersionAge
	if v.Lease.Held {
		unchangedFor -= writesEndAfter(v.Lease.TTL)
	}
	return !p.ReplayingLocalWAL && (p.Disconnected || p.Patroni || !v.Lease.Present || p.Age+p.EndAge <= unchangedFor)
}

// onAbandonedBranch reports whether a member is a former leader that is ahead of this node only beyond the point where
// the cluster's lineage left its timeline. That WAL was never acknowledged.
func onAbandonedBranch(v View, p Peer) bool {
	return !p.Patroni && !knowsLaterTimeline(p) && slices.ContainsFunc(v.Server.Branch.History.Switches, func(s wal.Switch) bool {
		return s.Timeline == p.End.Timeline && s.LSN < p.End.LSN
	})
}

// onReplacedTimeline reports whether a member's WAL ends on a timeline whose ID this node has used again, for a
// promotion in a later epoch. This node had every acknowledged commit at that time.
func onReplacedTimeline(v View, p Peer) bool {
	ours := cluster.Promotion{ID: promotionID(v.Server.Branch.Promotions, p.End.Timeline)}
	theirs := cluster.Promotion{ID: promotionID(p.Promotions, p.End.Timeline)}
	return ours.Member() == v.Self.Name && theirs.Epoch() != 0 && theirs.Epoch() < ours.Epoch() &&
		positionIsFinal(v, p) && !knowsLaterTimeline(p)
}

// knowsLaterTimeline reports whether a member has recorded a promotion beyond the timeline that it reports. It may have
// WAL of that timeline which it has not replayed.
func knowsLaterTimeline(p Peer) bool {
	return slices.ContainsFunc(p.Promotions, func(promotion cluster.Promotion) bool { return promotion.Timeline > p.End.Timeline })
}

// writesEndAfter returns the time after which a leader that has not renewed a lease with this ttl acknowledges no
// writes.
func writesEndAfter(ttl time.Duration) time.Duration { return ttl * 23 / 25 }
