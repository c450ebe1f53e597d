package cluster

import (
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/pgregent/pgregent/postgres/wal"
)

// Compare returns the relation of local to remote and the position at which they fork. If remote contains all of local,
// the position is the end of local.
//
// Compare prevents streaming from, or rewinding to, a server whose timeline has the same ID but comes from a different
// promotion. PostgreSQL chooses the ID after the highest history file that the server sees, so two servers promoted
// independently get the same ID, often at the same LSN, and pg_rewind then reports "no rewind required".
//
// A timeline matches only if it has the same parent, switch point and promotion ID on both sides. If neither side has an
// ID, as for promotions by Patroni members, the switch point alone decides, as in Patroni.
func Compare(local, remote Branch) (Relation, wal.Position) {
	if !local.History.Known() || !remote.History.Known() || local.End.LSN == 0 || local.End.Timeline == 0 {
		return RelationUnknown, wal.Position{}
	}
	if missesRestore(local, remote.History) || local.End.Timeline <= local.History.Tip && missesRestore(remote, local.History) {
		return RelationRestored, wal.Position{}
	}
	if _, on := local.History.Begin(local.End.Timeline); !on {
		return compareBeyondHistory(local, remote)
	}
	// Find the first timeline of local that comes from a different promotion than the remote timeline with the same ID.
	for _, tl := range timelinesWithWAL(local) {
		if _, on := remote.History.Begin(tl); !on {
			break
		}
		if !samePromotion(local, remote, tl) {
			return RelationOtherPromotion, forkPointBefore(local.History, remote.History, tl)
		}
	}
	fork, ok := local.History.Fork(remote.History, local.End)
	if !ok {
		return RelationUnknown, wal.Position{} // no common timeline; possibly not the same cluster
	}
	if fork != local.End && local.End.Timeline == remote.History.Tip {
		return RelationOtherPromotion, fork // the same timeline ID through different histories
	}
	if fork != local.End {
		return RelationDiverged, fork
	}
	// The ends are not compared on their current timeline. Theirs was observed earlier and may have advanced, and a
	// primary sends only flushed WAL, so no standby on its timeline can be ahead of it.
	return RelationBehind, local.End
}

// missesRestore reports whether b does not descend from the latest restore in h: it predates the restore or belongs to
// another lineage.
//
// Such a member is re-cloned even if its WAL ends before the restore target. If the history file says "1 ended at
// 0/5000000, 2 ended at 0/3000000", PostgreSQL trusts the first entry. A primary then sends a lagging standby its
// remaining WAL of timeline 1 past 0/3000000, which the restore undid, and pg_rewind rewinds a former primary of
// timeline 1 only to 0/5000000.
func missesRestore(b Branch, h wal.History) bool {
	r := h.Restored
	if r == 0 || b.End.Timeline >= r && r > b.History.Tip {
		return false // in the second case, b's history has not been read yet
	}
	_, on := b.History.Begin(r)
	return !on || b.History.From(r) != h.From(r)
}

// compareBeyondHistory compares WAL that ends on a timeline missing from local.History. This happens when pg_control
// predates the last timeline switch, for example after a crash shortly after it. The start of that timeline is unknown,
// so only its promotion ID can prove a match. Without a match, the returned fork point is a lower bound.
func compareBeyondHistory(local, remote Branch) (Relation, wal.Position) {
	tip, end := local.History.Tip, local.End.Timeline
	if end < tip {
		return RelationUnknown, wal.Position{} // the history contradicts the end of WAL
	}
	_, on := remote.History.Begin(end)
	x, known := promotionIDAt(local, end)
	y, remoteKnown := promotionIDAt(remote, end)
	if on && known && remoteKnown && x == y { // the remote history up to that timeline is also the local one
		if remote.History.Contains(local.End) {
			return RelationBehind, local.End
		}
		i := slices.IndexFunc(remote.History.Switches, func(s wal.Switch) bool { return s.Timeline == end })
		return RelationDiverged, wal.Position{Timeline: end, LSN: remote.History.Switches[i].LSN}
	}
	// The known part of local ends at the start of its last known timeline.
	var fork wal.Position
	if begin, _ := local.History.Begin(tip); begin != 0 {
		var rel Relation
		rel, fork = Compare(Branch{local.History, wal.Position{Timeline: tip, LSN: begin}, local.Promotions}, remote)
		if rel == RelationUnknown || rel == RelationOtherPromotion {
			return rel, fork
		}
	}
	// Any of the later remote timeline IDs, up to end, may also occur in the unknown part of local.
	for _, tl := range branchTimelines(remote) {
		if tl > tip && tl <= end {
			return RelationOtherPromotion, fork
		}
	}
	return RelationDiverged, fork
}

// branchTimelines returns the timelines of b in order.
func branchTimelines(b Branch) []wal.Timeline {
	var out []wal.Timeline
	for _, s := range b.History.Switches {
		out = append(out, s.Timeline)
	}
	return append(out, b.History.Tip)
}

// timelinesWithWAL returns the timelines of b in order, up to the one on which its WAL ends.
func timelinesWithWAL(b Branch) []wal.Timeline {
	out := branchTimelines(b)
	if i := slices.Index(out, b.End.Timeline); i >= 0 {
		out = out[:i+1]
	}
	return out
}

// forkPointBefore returns the last position that both histories share before timeline tl of local. It returns zero if
// tl is the first timeline.
func forkPointBefore(local, remote wal.History, tl wal.Timeline) wal.Position {
	i := slices.IndexFunc(local.Switches, func(s wal.Switch) bool { return s.Timeline >= tl })
	if i < 0 {
		i = len(local.Switches)
	}
	if i == 0 {
		return wal.Position{}
	}
	last := local.Switches[i-1]
	prefix := wal.History{Tip: last.Timeline, Switches: local.Switches[:i-1]}
	at, _ := prefix.Fork(remote, wal.Position{Timeline: last.Timeline, LSN: last.LSN})
	return at
}

// samePromotion compares timeline tl in the two branches. All earlier timelines of local must already match.
func samePromotion(local, remote Branch, tl wal.Timeline) bool {
	x, _ := promotionIDAt(local, tl)
	y, _ := promotionIDAt(remote, tl)
	return x == y && local.History.From(tl) == remote.History.From(tl)
}

func promotionIDAt(b Branch, tl wal.Timeline) (string, bool) {
	for _, p := range slices.Backward(b.Promotions) {
		if p.Timeline == tl && p.ID != "" {
			return p.ID, true
		}
	}
	return "", false
}

// Lineage returns the promotions in the cluster's WAL lineage, sorted by timeline. It omits promotions on abandoned
// branches, that is, those followed by a promotion from WAL that does not contain them.
func (n LeaseMetadata) Lineage() []Promotion {
	var line []Promotion
	for _, p := range append(slices.Clip(n.Promotions), n.Promotion) {
		if p.ID == "" || p.Timeline == 0 {
			continue
		}
		for len(line) > 0 && (line[len(line)-1].Timeline >= p.Timeline || line[len(line)-1].LSN > p.LSN) {
			line = line[:len(line)-1]
		}
		line = append(line, p)
	}
	return line
}

// WithPromotion returns the metadata after a server with the WAL local has made or announced promotion p. Promotion
// becomes p, and Promotions becomes the earlier promotions in the history of local. All other
// promotions in n are on an abandoned branch, which is kept
// in Before in case p is announced but never happens.
func (n LeaseMetadata) WithPromotion(p Promotion, local Branch) LeaseMetadata {
	line := slices.DeleteFunc(slices.Clone(local.Promotions), func(old Promotion) bool {
		_, on := local.History.Begin(old.Timeline)
		return !on || old.Timeline >= p.Timeline
	})
	if k := len(line); k > MaxPromotions {
		line = line[k-MaxPromotions:]
	}
	replaced := n.Promotion.ID != "" && n.Promotion.ID != p.ID && !slices.Contains(line, n.Promotion)
	before := n.Before.truncateBeforeChain(maxBeforeChainLength - 1)
	if n.Before = nil; replaced {
		n.Before = &LeaseMetadata{Promotion: n.Promotion, Promotions: n.Promotions, StandbyLeader: n.StandbyLeader, RemotePromotions: n.RemotePromotions,
			Discarded: n.Discarded, Before: before}
	}
	// A promotion can end on a later timeline than announced, after replaying others from the archive or the old upstream.
	// They may have no IDs, but members must not be promoted past their switch points (invariant I12).
	skippedTimelines := n.Promotion.ID == p.ID && n.Promotion.Timeline < p.Timeline
	if n.StandbyLeader || len(n.RemotePromotions) > 0 || skippedTimelines {
		n.RemotePromotions = remotePromotions(local.History, append(slices.Clip(line), p))
	}
	n.Discarded = n.discardedBy(append(slices.Clip(local.Promotions), p))
	n.Promotions, n.Promotion, n.StandbyLeader = line, p, false
	return n
}

// discardedBy returns the value of Discarded once the leader's WAL has the promotions kept.
func (n LeaseMetadata) discardedBy(kept []Promotion) (ids []string) {
	candidates := slices.Clone(n.Discarded)
	for _, p := range n.Lineage() {
		candidates = append(candidates, p.ID)
	}
	for _, id := range candidates {
		if !HasPromotion(kept, id) && !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids[max(0, len(ids)-maxRemotePromotions):]
}

// ForPrimary returns the metadata for a leader whose server runs as primary with the WAL local.
func (n LeaseMetadata) ForPrimary(local Branch) LeaseMetadata {
	for _, p := range local.Promotions {
		if p.Timeline != local.History.Tip {
			continue
		}
		if p == n.Promotion {
			return n
		}
		return n.WithPromotion(p, local)
	}
	if len(local.History.Switches) == 0 || n.Promotion.ID == "" {
		return n
	}
	// Another tool has promoted the server, so the recorded promotion is no longer the latest.
	n = n.ForStandbyLeader(local, true)
	n.StandbyLeader = false
	return n
}

// remotePromotions returns the latest promotions in h that are not in own.
func remotePromotions(h wal.History, own []Promotion) []Promotion {
	all := slices.DeleteFunc(allPromotions(h), func(remote Promotion) bool {
		return slices.ContainsFunc(own, func(p Promotion) bool { return p.Timeline == remote.Timeline })
	})
	return all[max(0, len(all)-maxRemotePromotions):]
}

// SameLineage reports whether n and other describe the same WAL lineage.
func (n LeaseMetadata) SameLineage(other LeaseMetadata) bool {
	return slices.Equal(n.Lineage(), other.Lineage()) && slices.Equal(n.RemotePromotions, other.RemotePromotions)
}

// ForStandbyLeader returns the metadata for a standby leader whose server has the WAL local. It lists this cluster's
// promotions that are in the history of local, and all others as remote promotions. The argument receives
// reports whether the server receives WAL from the remote cluster. Until it does, local may still be the server's
// previous WAL, so the list of remote promotions is left unchanged.
func (n LeaseMetadata) ForStandbyLeader(local Branch, receives bool) LeaseMetadata {
	if n.StandbyLeader = true; !local.History.Known() {
		return n
	}
	remotePromotions := n.RemotePromotions
	lineage := n.Lineage()
	local.Promotions = slices.DeleteFunc(slices.Clone(local.Promotions), func(p Promotion) bool {
		return !HasPromotion(lineage, p.ID) && !slices.Contains(n.Discarded, p.ID)
	})
	n = n.WithPromotion(Promotion{Timeline: math.MaxUint32}, local)
	n.StandbyLeader = true
	n.Before = nil
	if !receives {
		n.RemotePromotions = remotePromotions
	}
	return n.popPromotion()
}

// popPromotion returns n with Promotion replaced by the last element of Promotions. Members are compared with Promotion
// first.
func (n LeaseMetadata) popPromotion() LeaseMetadata {
	n.Promotion = Promotion{}
	if k := len(n.Promotions); k > 0 {
		n.Promotion, n.Promotions = n.Promotions[k-1], slices.Clip(n.Promotions[:k-1])
	}
	return n
}

// truncateBeforeChain returns a copy of n whose Before chain has at most the given length, including n itself.
func (n *LeaseMetadata) truncateBeforeChain(maximum int) *LeaseMetadata {
	if n == nil || maximum <= 0 {
		return nil
	}
	return &LeaseMetadata{Promotion: n.Promotion, Promotions: n.Promotions, StandbyLeader: n.StandbyLeader, RemotePromotions: n.RemotePromotions,
		Discarded: n.Discarded, Before: n.Before.truncateBeforeChain(maximum - 1)}
}

// WithoutPromotion returns the metadata as it was before Promotion was announced. Use it if that promotion never happened.
func (n LeaseMetadata) WithoutPromotion() LeaseMetadata {
	if n.Before == nil { // the promotion continued the current lineage
		return n.popPromotion()
	}
	n.Discarded = n.Before.Discarded
	n.Promotion, n.Promotions, n.StandbyLeader, n.RemotePromotions, n.Before = n.Before.Promotion, n.Before.Promotions,
		n.Before.StandbyLeader, n.Before.RemotePromotions, n.Before.Before
	return n
}

// Member returns the name of the promoted member, or "" if the ID does not contain it.
func (p Promotion) Member() string {
	_, rest, _ := strings.Cut(p.ID, "-")
	name, _, ok := strings.Cut(rest, "/")
	if !ok {
		return ""
	}
	return name
}

// Epoch returns the lease epoch of the promotion, or 0 if the ID does not contain it.
func (p Promotion) Epoch() uint64 {
	epoch, _, _ := strings.Cut(p.ID, "-")
	n, _ := strconv.ParseUint(epoch, 10, 64)
	return n
}

// AnnouncedBy reports whether member announced the promotion in the given epoch.
func (p Promotion) AnnouncedBy(epoch uint64, member string) bool {
	return strings.HasPrefix(p.ID, PromotionID(epoch, member, ""))
}

// PromotionID returns the ID of the promotion that member makes in epoch. The session keeps the ID unique even if
// epochs restart because an operator deleted the lease record. Member names contain no slash.
func PromotionID(epoch uint64, member, session string) string {
	return strconv.FormatUint(epoch, 10) + "-" + member + "/" + session
}
