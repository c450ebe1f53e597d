package policy

import (
	"fmt"
	"slices"

	"github.com/pgregent/pgregent/internal/ancestry"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/postgres/wal"
)

// The cluster's lineage is the WAL history that each of its primaries has continued. A member that has diverged from it
// must not become the leader, however far its own WAL extends.

// whyDiverged returns why the local WAL is not on the cluster's lineage according to the promotions in the lease
// record, or "" if no divergence is known. LSNs alone cannot show this: an abandoned branch can have the higher LSN.
func whyDiverged(v View) string {
	b := v.Server.Branch
	return whyBranchDiverged(v, b.History, b.End, b.Promotions)
}

// whyBranchDiverged is like whyDiverged for the branch of any server. It uses the
// lease record, or the history key if an operator has deleted the record.
func whyBranchDiverged(v View, h wal.History, end wal.Position, local []cluster.Promotion) string {
	if v.Lease.Metadata.Promotion.ID == "" && !v.Lease.Metadata.StandbyLeader {
		if why := whyOffHistory(v.Cluster.History.Lines, h, end); why != "" && !noMemberOnHistory(v) {
			return why
		}
		return ""
	}
	meta := effectiveMetadata(v)
	if v.Cluster.Config.StandbyCluster { // the leader gets its data from the remote cluster, whatever it has now
		meta.RemotePromotions = nil
	}
	if meta.StandbyLeader && noMemberOnLineage(v, meta) {
		return ""
	}
	return whyOffLineage(meta, h, end, local)
}

// noMemberOnLineage reports whether all members have responded, including the standby leader that wrote the record, and
// none has the WAL that the record describes. That leader replaced its data and could not update the record. The
// recorded lineage then no longer exists and disqualifies no member.
func noMemberOnLineage(v View, meta cluster.LeaseMetadata) bool {
	b, writer := v.Server.Branch, v.Lease.Holder == v.Self.Name
	for _, p := range v.Peers {
		if !p.Reachable || !peerHasNoData(v, p) && whyOffLineage(meta, p.History, p.End, p.Promotions) == "" {
			return false
		}
		writer = writer || p.Name == v.Lease.Holder
	}
	return writer && whyOffLineage(meta, b.History, b.End, b.Promotions) != ""
}

// noMemberOnHistory reports whether all members have responded and none has the WAL that the history key describes. Its
// writer may have been the leader only briefly, and its successors may have diverged before updating the key. The key
// then disqualifies no member.
func noMemberOnHistory(v View) bool {
	lines, b := v.Cluster.History.Lines, v.Server.Branch
	return whyOffHistory(lines, b.History, b.End) != "" && !slices.ContainsFunc(v.Peers, func(p Peer) bool {
		return !p.Reachable || !peerHasNoData(v, p) && whyOffHistory(lines, p.History, p.End) == ""
	})
}

// whyOffHistory returns why a branch contradicts the history key, or "" if it does not.
func whyOffHistory(entries []cluster.HistoryEntry, h wal.History, end wal.Position) string {
	for _, l := range entries {
		if end.Timeline == l.Timeline && end.LSN > l.LSN {
			return fmt.Sprintf("its WAL has diverged: timeline %d ends at %v there, but at %v according to the history key",
				end.Timeline, end.LSN, l.LSN)
		}
		if end.Timeline > l.Timeline && h.Known() {
			i := slices.IndexFunc(h.Switches, func(s wal.Switch) bool { return s.Timeline == l.Timeline })
			if i < 0 || h.Switches[i].LSN != l.LSN {
				return fmt.Sprintf("its WAL has diverged: timeline %d did not fork from timeline %d at the position "+
					"in the history key",
					end.Timeline, l.Timeline)
			}
		}
	}
	return ""
}

// effectiveMetadata returns the lease metadata without promotions that were announced but certainly never happened. The
// lineage that such an announcement replaced applies again.
func effectiveMetadata(v View) cluster.LeaseMetadata {
	n := v.Lease.Metadata
	for n.Promotion.ID != "" && neverPromoted(v, n.Promotion) {
		if n.Before == nil { // the earlier promotions did happen: the announcement continued their lineage
			return ancestry.WithoutPromotion(n)
		}
		n = ancestry.WithoutPromotion(n)
	}
	return n
}

// neverPromoted reports whether an announced promotion certainly never happened: the announcing member responds, and is
// on an earlier timeline, has no data, or has a history that lacks the promotion. Once another member may acquire the
// lease, the promotion can no longer happen.
func neverPromoted(v View, announced cluster.Promotion) bool {
	announcer := announced.Member()
	if announcer == "" || !v.Lease.mayAcquire() && !v.Lease.Open || promotionWitnessed(v, announced) {
		return false
	}
	end, primary, none := v.Server.Branch.End, v.Server.Role == RolePrimary, v.Server.Data == DataEmpty
	branch := v.Server.Branch
	isReplica := v.Server.Role == RoleReplica && v.Server.StartedAs != RolePrimary
	isStopped := v.Server.Process == ProcessNone
	if announcer != v.Self.Name {
		p, ok := peerByName(v, announcer)
		if !ok || !p.Reachable || p.Age > maxPeerAge {
			return false
		}
		end, primary, none = p.End, p.Running && !p.InRecovery, peerHasNoData(v, p)
		branch = ancestry.Branch{History: p.History, Promotions: p.Promotions}
		isReplica = p.Running && p.InRecovery
		isStopped = !p.Running && !p.HoldsLease
	}
	onEarlierTimeline := end.LSN != 0 && end.Timeline != 0 && end.Timeline < announced.Timeline && !primary
	// A member that has run on the timeline and was reinitialized since lacks the promotion too.
	hasRunOnIt := flushedWAL(v).Members[announcer].Timeline >= announced.Timeline
	// The history of a stopped server comes from pg_control, and is complete only if its WAL ends on the same timeline.
	hasFullHistory := isReplica || isStopped && end.Timeline == branch.History.Tip
	onOtherTimeline := hasFullHistory && !hasRunOnIt && branch.History.Tip >= announced.Timeline
	lacksPromotion := !ancestry.HasPromotion(branch.Promotions, announced.ID)
	return none || lacksPromotion && (onEarlierTimeline || onOtherTimeline)
}

// peerHasNoData reports whether a reachable member has no data. Its member key must agree, because an agent that has
// just started has not inspected its data directory yet.
func peerHasNoData(v View, p Peer) bool {
	m, _ := v.Cluster.Member(p.Name)
	return !p.Patroni && !p.Running && p.End == wal.Position{} && !p.History.Known() &&
		m.Role == cluster.RoleUninitialized
}

// promotionWitnessed reports whether a member other than the announcing one has the promotion in its history. The
// announcing member is no witness: it only knows its announcement, it may have lost its data since, and another machine
// may respond under its name. The recorded positions speak for members that are down.
func promotionWitnessed(v View, promotion cluster.Promotion) bool {
	if promotion == v.Lease.Metadata.Promotion { // Each announcement removes the positions on its timeline ID.
		for member, at := range flushedWAL(v).Members {
			if member != promotion.Member() && at.Timeline == promotion.Timeline && at.LSN > promotion.LSN {
				return true
			}
		}
	}
	is := func(p cluster.Promotion) bool { return p.ID == promotion.ID }
	return v.Self.Name != promotion.Member() && slices.ContainsFunc(v.Server.Branch.Promotions, is) ||
		slices.ContainsFunc(v.Peers, func(p Peer) bool {
			return p.Reachable && p.Name != promotion.Member() && slices.ContainsFunc(p.Promotions, is)
		})
}

func whyOffLineage(meta cluster.LeaseMetadata, h wal.History, end wal.Position, local []cluster.Promotion) string {
	lineage, confirmed := ancestry.Lineage(meta), wal.Timeline(0)
	for _, p := range slices.Backward(lineage) {
		// A replica can know a promotion from WAL that it has not replayed yet. The promotion counts only once the replica's
		// position is on that timeline or a later one.
		reached := func(m cluster.Promotion) bool { return m.ID == p.ID && (end.LSN == 0 || m.Timeline <= end.Timeline) }
		if slices.ContainsFunc(local, reached) {
			confirmed = p.Timeline
			break // whatever timeline ID it got, this promotion confirms all earlier ones
		}
		if end.Timeline < p.Timeline {
			if end.LSN > p.LSN {
				return fmt.Sprintf("its WAL has diverged: timeline %d ends at %v, past %v, where the cluster "+
					"switched to timeline %d",
					end.Timeline, end.LSN, p.LSN, p.Timeline)
			}
			continue
		}
		if begin, on := h.Begin(p.Timeline); h.Known() && (!on || begin != p.LSN) {
			return fmt.Sprintf("its WAL has diverged: timeline %d does not descend from the cluster's timeline %d",
				end.Timeline, p.Timeline)
		}
		return fmt.Sprintf("its WAL has diverged: its timeline %d comes from a different promotion than the cluster's", p.Timeline)
	}
	for _, p := range meta.RemotePromotions {
		begin, on := h.Begin(p.Timeline)
		passedSwitch := end.Timeline < p.Timeline && end.LSN > p.LSN
		sameSwitch := on && begin == p.LSN && promotionID(local, p.Timeline) == p.ID
		otherSwitch := end.Timeline >= p.Timeline && h.Known() && !sameSwitch
		if p.Timeline > confirmed && (passedSwitch || otherSwitch) {
			return fmt.Sprintf("its WAL has diverged: it did not follow the cluster's switch to timeline %d at %v",
				p.Timeline, p.LSN)
		}
	}
	// Every promotion of a pgregent member is announced in the record. One that is no longer listed there was
	// superseded by another lineage.
	for _, m := range local {
		superseded := len(lineage) > 0 && m.Timeline > lineage[0].Timeline
		if meta.StandbyLeader { // The remote cluster announces nothing here.
			superseded = slices.Contains(meta.Discarded, m.ID)
		}
		_, on := h.Begin(m.Timeline)
		replayed := on && m.Timeline <= end.Timeline
		listed := ancestry.HasPromotion(lineage, m.ID) || ancestry.HasPromotion(meta.RemotePromotions, m.ID)
		if superseded && replayed && !listed {
			return fmt.Sprintf("its timeline %d is not part of the cluster's history", m.Timeline)
		}
	}
	return ""
}

func promotionID(all []cluster.Promotion, tl wal.Timeline) string {
	for _, p := range all {
		if p.Timeline == tl {
			return p.ID
		}
	}
	return ""
}

func localTimeline(v View) wal.Timeline { return v.Server.Branch.History.Tip }

// mayContinueTimeline reports whether the stopped data directory certainly belongs to the cluster's last primary, so
// that it may keep writing on its timeline: it was a primary, and its timeline is the latest that the cluster knows and
// comes from the same promotion. If in doubt, it returns false, and the server starts as a replica and is promoted to a
// new timeline.
func mayContinueTimeline(v View) bool {
	if !v.Server.WasPrimary || v.Server.Restore.Prepared {
		return false
	}
	overwritten := flushedWAL(v).Overwritten.Timeline
	if v.Server.Rollback.Unconfirmed || overwritten != 0 && overwritten == localTimeline(v) {
		return false
	}
	last := v.Lease.Metadata.Promotion
	known := last.Timeline
	if lines := v.Cluster.History.Lines; len(lines) > 0 {
		known = max(known, lines[len(lines)-1].Timeline+1)
	}
	if known != 0 && localTimeline(v) != known {
		return false
	}
	if last.ID != "" && last.Timeline == localTimeline(v) {
		return promotionID(v.Server.Branch.Promotions, localTimeline(v)) == last.ID
	}
	return true
}
