package policy

import (
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/core/ancestry"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/postgres/wal"
)

// With synchronous replication, the sync key determines who may be promoted when its leader is gone: that leader or one
// of the listed standbys. In quorum mode the standby must also be at least as advanced as a quorum of the others. The
// key is read together with the lease record, and the acquisition is conditional on its version. Otherwise the old leader
// could remove the candidate from the key in between, and acknowledge commits without it.

// syncKeyRestrictsPromotion reports whether replication is synchronous and the sync key restricts who may be promoted.
func syncKeyRestrictsPromotion(s cluster.Sync, c Config) bool {
	return c.isSynchronous() && s.Leader != ""
}

// hasAllWALOfLastLeader reports whether a member whose WAL ends at the given position has every commit, because the
// previous leader recorded the end of its WAL when it released the lease. A Patroni member that has been the leader
// since leaves the lease record unchanged, but updates the status key, and before that may replace the sync key.
func hasAllWALOfLastLeader(v View, at wal.LSN) bool {
	end := v.Lease.Metadata.End.LSN
	isLastWAL := v.Lease.isReleased() && end != 0 && lagBehindLeader(v, end) == 0
	wasReplaced := v.Cluster.Sync.Leader != "" && !v.Cluster.Sync.Names(v.Lease.Holder)
	return isLastWAL && !wasReplaced && !followedLaterLeader(v) && at >= end
}

// followedLaterLeader reports whether this node has WAL of a timeline that began after the release of the lease. In quorum
// mode, a Patroni leader accepts writes before it updates the sync key or the history. If it fails in between, the DCS does
// not show that it was promoted.
func followedLaterLeader(v View) bool {
	released := v.Lease.Metadata.End.Timeline
	return released != 0 && v.Server.Branch.End.Timeline > released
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
	i := LossAssessment{Complete: hasAllWALOfLastLeader(v, end), MissingBytes: max(missingWALBytes(v), lagBehindLeader(v, end))}
	if syncKeyRestrictsPromotion(v.Cluster.Sync, c) && !i.Complete {
		i.Synchronous = !whyMayLackCommits(v, c, v.Self.Name, end).Applies() && !whyNoQuorum(v, c).Applies()
	}
	if IsRolledBack(v) {
		return LossAssessment{MissingBytes: max(i.MissingBytes, lostWALBytes(v)), RolledBack: v.Self.Name}
	}
	last := flushedWAL(v).Primary
	releasedAsRolledBack := last == v.Lease.Holder && v.Lease.Metadata.RolledBack
	if p, _ := PeerByName(v, last); p.RolledBack || releasedAsRolledBack {
		i.RolledBack = last
	}
	return i
}

// whyMayLackCommits returns why a member whose WAL ends at the given position may lack acknowledged commits. It does not
// apply if replication is asynchronous.
func whyMayLackCommits(v View, c Config, name string, at wal.LSN) Cause {
	s := v.Cluster.Sync
	// A sync key without a leader has been deleted, damaged or not written yet. If it restricted nobody, any standby
	// could be promoted, so it counts as naming the last primary and no standby.
	//
	// Safety: that is unnecessary if the mode has only just been turned on. The leader writes the key before a standby can
	// acknowledge a commit, so all commits so far were asynchronous.
	holderWasPrimary := v.Lease.Present && !v.Lease.Metadata.StandbyLeader && lastLeader(v) == v.Lease.Holder
	isElection := !runsPrimary(v) && !v.Cluster.HasPatroniMember()
	mayBeLost := s.Leader == "" && !v.Lease.Metadata.Asynchronous
	if mayBeLost && holderWasPrimary && isElection {
		s = cluster.Sync{Leader: v.Lease.Holder}
	}
	switch {
	case !syncKeyRestrictsPromotion(s, c), s.Names(name), hasAllWALOfLastLeader(v, at):
		return noCause
	case name == v.Self.Name && wasPromotedByForce(v):
		return noCause
	}
	return causef("it is not a synchronous standby of %s, so it may lack acknowledged commits", s.Leader)
}

// isUnlistedCandidate reports whether a member that the sync key does not name is requested by a failover, or stands in. Such a
// member has every acknowledged commit if a quorum of the listed ones is not ahead of it, which whyNoQuorum checks.
func isUnlistedCandidate(v View, c Config, name string) bool {
	s := v.Cluster.Sync
	isRequested := v.Cluster.Failover.IsFailoverTo(name) && syncKeyRestrictsPromotion(s, c) && !s.Names(name)
	return isRequested || IsStandIn(v, c, name)
}

// whyNoQuorum applies if too few other synchronous standbys are known not to be ahead of this node. In quorum mode, a
// commit is acknowledged once some of the standbys have it, so it may exist only on those that this node has not heard
// from.
func whyNoQuorum(v View, c Config) Cause {
	s := v.Cluster.Sync
	// The leader in the sync key has every commit only if it was also the last lease holder. Otherwise another member may
	// have become the leader and failed before updating the key, and its commits are then on the other standbys.
	wasLastPrimary := IsSyncLeader(s, v.Self.Name) && v.Lease.Holder == v.Self.Name && !followedLaterLeader(v)
	hasEveryCommit := wasLastPrimary || hasAllWALOfLastLeader(v, v.Server.Branch.End.LSN) || wasPromotedByForce(v)
	if !syncKeyRestrictsPromotion(s, c) || hasEveryCommit {
		return noCause
	}
	hasLeft := v.Server.Disconnected || v.Server.Restore.Present // A restored backup has never followed the holder.
	if SyncStandbysMustDisconnect(v, c) && !hasLeft {
		return causef("it has not disconnected from %s, which may still be running", v.Lease.Holder)
	}
	have, unusable := 0, 0
	for _, p := range v.Peers {
		if !p.Reachable || !s.Names(p.Name) {
			continue
		}
		mayStillStream := !p.Disconnected && !peerHasNoData(v, p) && !p.Superseded
		switch {
		case SyncStandbysMustDisconnect(v, c) && mayStillStream: // It may still acknowledge a commit of the holder.
		case p.RolledBack: // It may have acknowledged commits beyond the position that it reports.
		case mayHaveNewerBranch(v, p, v.Server.Branch):
		case hasNoCommitMissingHere(v, p):
			have++
		case peerHasNoData(v, p) || onReplacedTimeline(v, p):
			unusable++
		}
	}
	// A member that has lost its data, or whose timeline this node has replaced, normally does not count, because it
	// may have acknowledged commits that this node lacks. The last lease holder cannot lack any: it had every commit
	// when it acquired the lease, and later ones are its own. It would otherwise wait forever for standbys that it had
	// begun to reinitialize. A Patroni leader or a restore of the DCS can hide a later leader, so all members in the
	// sync key must then respond.
	allAccountedFor := have+unusable >= countOtherSyncMembers(s, v.Self.Name)
	need := s.Quorum
	if isUnlistedCandidate(v, c, v.Self.Name) { // It has acknowledged nothing, so it does not count toward its own quorum.
		need++
	} else if wasLastHolder(v, v.Self.Name) && allAccountedFor {
		return noCause
	}
	if have >= need {
		return noCause
	}
	return causef("it may lack acknowledged commits; too few other synchronous standbys are reachable and not "+
		"ahead of it (need %d, have %d)", need, have)
}

// hasNoCommitMissingHere reports whether a member certainly has no acknowledged commit that this node lacks.
func hasNoCommitMissingHere(v View, p Peer) bool {
	local := v.Server.Branch.End
	reportsFullHistory := p.History.Known() && p.History.Tip == p.End.Timeline
	switch {
	case p.Superseded && peerWALEndIsFinal(v, p): // A member of the old major version has acknowledged no commit of the new one.
		return true
	case p.End.LSN == 0:
		return false
	case reportsFullHistory && PredatesRestore(v, p.Promotions):
		// A member with the data from before a restore in place has acknowledged no commit since.
		return peerWALEndIsFinal(v, p)
	}
	isNotAhead := p.End.LSN <= local.LSN && p.End.Timeline <= local.Timeline && peerWALEndIsFinal(v, p)
	return isNotAhead || onAbandonedBranch(v, p)
}

// wasPromotedByForce reports whether this node was the last primary although the sync key does not name it. It failed
// between a forced failover and its first write of the key. Without this exception, it could not resume as the leader.
//
// Safety: the operator gave up the commits that it lacked at its promotion. All later ones are its own, because no
// other member has acquired the lease since. A Patroni member could have been the leader without doing so. Its member key
// may have expired since, so the sync key must also be unchanged since this node's promotion.
func wasPromotedByForce(v View) bool {
	s := v.Cluster.Sync
	return s.Present && s.Version == v.Lease.Metadata.IgnoredSyncVersion && isLastPromotedHolder(v)
}

// isLastPromotedHolder reports whether this node is the last holder of the lease, made the cluster's latest promotion, and
// has its WAL on the timeline of that promotion. A later promotion that was only announced has acknowledged no commit, and does
// not count.
func isLastPromotedHolder(v View) bool {
	// An aborted promotion would hide from lastLeader a Patroni leader that has used the same timeline ID.
	v.Lease.Metadata = metadataWithoutAbortedPromotions(v)
	own, last := v.Server.Branch, v.Lease.Metadata.Promotion
	if v.Lease.Holder != v.Self.Name || v.Cluster.HasPatroniMember() {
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

// lacksQuorum reports whether, as far as this node can tell, a member has no quorum to acquire the lease. If this node
// deferred to such a member, the cluster would stay without a leader, even if this node is the previous leader and needs
// no quorum itself.
func lacksQuorum(v View, c Config, p Peer) bool {
	s, have := v.Cluster.Sync, 0
	needsNone := IsSyncLeader(s, p.Name) && (v.Lease.Present || p.Patroni)
	if !syncKeyRestrictsPromotion(s, c) || hasAllWALOfLastLeader(v, p.End.LSN) || needsNone {
		return false
	}
	branch := ancestry.Branch{History: p.History, End: p.End, Promotions: p.Promotions}
	self := Peer{Name: v.Self.Name, Reachable: v.Server.Branch.End.LSN != 0, End: v.Server.Branch.End,
		Promotions: v.Server.Branch.Promotions}
	for _, o := range append(slices.Clip(v.Peers), self) {
		isOtherVoter := o.Name != p.Name && o.Reachable && s.Names(o.Name)
		mayHaveLostCommits := o.RolledBack || peerHasNoData(v, o) && !wasLastHolder(v, p.Name)
		isNotAhead := o.End.LSN <= p.End.LSN && !mayHaveNewerBranch(v, o, branch)
		if isOtherVoter && !mayHaveLostCommits && isNotAhead {
			have++
		}
	}
	if IsStandIn(v, c, p.Name) { // It does not count toward its own quorum.
		have--
	}
	return have < s.Quorum
}

// mayHaveNewerBranch reports whether a synchronous standby has WAL outside a candidate's timeline history, and may have
// acknowledged commits since. The lease record shows which of two branches was abandoned. Once the DCS has lost it,
// timeline IDs and LSNs prove nothing, because a later leader may have continued the earlier timeline. Both members may
// also remember being the last leader.
func mayHaveNewerBranch(v View, voter Peer, candidate ancestry.Branch) bool {
	isComparable := voter.End.LSN != 0 && voter.End.Timeline != 0 && candidate.History.Known()
	if v.Lease.Present || voter.Superseded || !isComparable {
		return false
	}
	ours, theirs := promotionID(candidate.Promotions, voter.End.Timeline), promotionID(voter.Promotions, voter.End.Timeline)
	otherPromotion := ours != "" && theirs != "" && ours != theirs
	return otherPromotion || !candidate.History.Contains(voter.End)
}

// peerWALEndIsFinal reports whether a member's WAL certainly ends at the position that it reported: it had read all of
// its local WAL, and it took the position after the previous leader could no longer write. An earlier position may miss
// an acknowledged commit that this node lacks. A stopped server proves nothing about when the position was taken,
// because a stalled agent may report an old one.
//
// A leader that stops renewing is fenced well before its lease may be acquired (see docs/internals/arguments.md). The factor 23/25
// of the ttl allows for clock drift. A member that has disconnected from the leader receives nothing more (rule R15).
func peerWALEndIsFinal(v View, p Peer) bool {
	unchangedFor := v.Lease.VersionAge
	if v.Lease.Held {
		unchangedFor -= maxWriteTimeAfterRenewal(v.Lease.TTL)
	}
	// A Patroni member reads its position for each request. Without a lease record, the time of the last write is unknown.
	isRecent := p.Patroni || !v.Lease.Present || p.Age+p.EndAge <= unchangedFor
	return !p.ReplayingLocalWAL && (p.Disconnected || isRecent)
}

// onAbandonedBranch reports whether a member is a former leader that is ahead of this node only beyond the point where
// the cluster's lineage left its timeline. That WAL was never acknowledged.
func onAbandonedBranch(v View, p Peer) bool {
	return !p.Patroni && !knowsLaterTimeline(p) && slices.ContainsFunc(v.Server.Branch.History.Switches, func(s wal.Switch) bool {
		return s.Timeline == p.End.Timeline && s.LSN < p.End.LSN
	})
}

// onReplacedTimeline reports whether a member's WAL ends on a timeline whose ID this node has skipped or used again, for a
// promotion in a later epoch. This node had every acknowledged commit at that time.
func onReplacedTimeline(v View, p Peer) bool {
	theirs := cluster.Promotion{ID: promotionID(p.Promotions, p.End.Timeline)}
	wasReplacedHere := slices.ContainsFunc(v.Server.Branch.Promotions, func(ours cluster.Promotion) bool {
		coversID := ours.Parent() < p.End.Timeline && p.End.Timeline <= ours.Timeline
		isLater := theirs.Epoch() != 0 && theirs.Epoch() < ours.Epoch()
		return coversID && isLater && ours.Member() == v.Self.Name
	})
	return wasReplacedHere && peerWALEndIsFinal(v, p) && !knowsLaterTimeline(p)
}

// knowsLaterTimeline reports whether a member has recorded a promotion beyond the timeline that it reports. It may have
// WAL of that timeline which it has not replayed.
func knowsLaterTimeline(p Peer) bool {
	return slices.ContainsFunc(p.Promotions, func(promotion cluster.Promotion) bool { return promotion.Timeline > p.End.Timeline })
}

// maxWriteTimeAfterRenewal returns the time after which a leader that has not renewed a lease with this ttl acknowledges no
// writes.
func maxWriteTimeAfterRenewal(ttl time.Duration) time.Duration { return ttl * 23 / 25 }
