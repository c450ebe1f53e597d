package cluster

import (
	"cmp"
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
// The latest timeline whose promotion ID is known and equal on both sides proves that all earlier timelines match. A
// later timeline matches only if it starts at the same LSN, has the same parent, and
//   - both promotion IDs are known and equal, or
//   - neither is known, as for promotions by Patroni members; the switch point alone then decides, as in Patroni.
//
// An ID that only one side knows is not a match, because a member may have received its timeline from a primary that
// crashed before publishing the promotion. The result is RelationUnknown while the ID may still appear (a newly
// promoted leader publishes it with its next renewal), and RelationOtherPromotion otherwise.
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
	common := lastCommonPromotion(local, remote)
	for _, tl := range timelinesWithWAL(local) {
		if _, on := remote.History.Begin(tl); !on {
			break
		}
		if tl <= common {
			continue
		}
		switch matchPromotion(local, remote, tl) {
		case matchDifferent:
			return RelationOtherPromotion, forkPointBefore(local.History, remote.History, tl)
		case matchUnpublished:
			return RelationUnknown, wal.Position{}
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

// lastCommonPromotion returns the latest timeline that has the same promotion ID in both branches, or 0.
func lastCommonPromotion(a, b Branch) wal.Timeline {
	for _, tl := range slices.Backward(timelinesWithWAL(a)) {
		x, ok1 := promotionIDAt(a, tl)
		y, ok2 := promotionIDAt(b, tl)
		if _, on := b.History.Begin(tl); on && ok1 && ok2 && x == y && a.History.From(tl) == b.History.From(tl) {
			return tl
		}
	}
	return 0
}

type promotionMatch int

const (
	matchSame promotionMatch = iota
	matchDifferent
	matchUnpublished // the other side has not published its promotion ID yet
)

// matchPromotion compares timeline tl in the two branches. All earlier timelines of local must already match.
func matchPromotion(local, remote Branch, tl wal.Timeline) promotionMatch {
	x, known := promotionIDAt(local, tl)
	y, remoteKnown := promotionIDAt(remote, tl)
	sameParent := local.History.From(tl) == remote.History.From(tl)
	switch {
	case sameParent && known == remoteKnown && x == y:
		return matchSame
	case sameParent && known && !remoteKnown && tl == remote.History.Tip:
		return matchUnpublished
	}
	return matchDifferent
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
// becomes p, and Promotions becomes the earlier promotions in the history of local. Promotions that n lacks because the
// lease record was deleted are restored from local. All other promotions in n are on an abandoned branch, which is kept
// in Before in case p is announced but never happens.
func (n LeaseMetadata) WithPromotion(p Promotion, local Branch) LeaseMetadata {
	var line []Promotion
	add := func(old Promotion) {
		at, on := local.History.Begin(old.Timeline)
		id, known := promotionIDAt(local, old.Timeline)
		known = known && id != old.ID || slices.ContainsFunc(line, func(l Promotion) bool {
			return l.Timeline == old.Timeline
		})
		if on && at == old.LSN && old.Timeline < p.Timeline && old.ID != p.ID && !known {
			line = append(line, old)
		}
	}
	relabeled := false
	for _, old := range n.Lineage() {
		if p.ID != "" && n.isTimelineAmbiguous(old, local) {
			old.ID = unverifiedIDPrefix + strconv.FormatUint(p.Epoch(), 10)
			relabeled = true
		}
		add(old)
	}
	for _, own := range local.Promotions {
		add(own)
	}
	slices.SortFunc(line, func(a, b Promotion) int { return cmp.Compare(a.Timeline, b.Timeline) })
	if k := len(line); k > MaxPromotions {
		line = line[k-MaxPromotions:]
	}
	replaced := n.Promotion.ID != "" && n.Promotion.ID != p.ID && (relabeled || !slices.Contains(line, n.Promotion))
	before := n.Before.truncateBeforeChain(maxBeforeChainLength - 1)
	if n.Before = nil; replaced {
		n.Before = &LeaseMetadata{Promotion: n.Promotion, Promotions: n.Promotions, StandbyLeader: n.StandbyLeader, RemotePromotions: n.RemotePromotions,
			Before: before}
	}
	// A promotion can end on a later timeline than announced, after replaying others from the archive or the old upstream.
	// Their IDs are unknown, but members must not be promoted past their switch points (invariant I12).
	skippedTimelines := n.Promotion.ID == p.ID && n.Promotion.Timeline < p.Timeline
	if n.StandbyLeader || len(n.RemotePromotions) > 0 || skippedTimelines {
		n.RemotePromotions = remotePromotions(local.History, append(slices.Clip(line), p))
	}
	n.Promotions, n.Promotion, n.StandbyLeader = line, p, false
	return n
}

// unverifiedIDPrefix starts the ID of a timeline that exists in two versions, when the promoted member does not know
// which one it has. No other member has that ID, so none streams or rewinds across that timeline by mistake.
const unverifiedIDPrefix = "unverified:"

// isTimelineAmbiguous reports whether the timeline of old, a promotion in n, exists in two versions, and local does not
// show which one it has. The ID RemotePrimary is given only to a timeline that both clusters have created.
func (n LeaseMetadata) isTimelineAmbiguous(old Promotion, local Branch) bool {
	if old.ID != RemotePrimary && !strings.HasPrefix(old.ID, unverifiedIDPrefix) {
		return false
	}
	if _, known := promotionIDAt(local, old.Timeline); known {
		return false
	}
	return !slices.ContainsFunc(n.Lineage(), func(later Promotion) bool {
		id, _ := promotionIDAt(local, later.Timeline)
		return later.Timeline > old.Timeline && later.ID == id
	})
}

// remotePromotions returns the latest promotions in h that are not in own.
func remotePromotions(h wal.History, own []Promotion) (all []Promotion) {
	for i := range h.Switches {
		tl := h.Tip
		if i+1 < len(h.Switches) {
			tl = h.Switches[i+1].Timeline
		}
		if !slices.ContainsFunc(own, func(p Promotion) bool { return p.Timeline == tl }) {
			all = append(all, Promotion{Timeline: tl, LSN: h.Switches[i].LSN})
		}
	}
	return all[max(0, len(all)-maxRemotePromotions):]
}

// SameLineage reports whether n and other describe the same WAL lineage.
func (n LeaseMetadata) SameLineage(other LeaseMetadata) bool {
	return slices.Equal(n.Lineage(), other.Lineage()) && slices.Equal(n.RemotePromotions, other.RemotePromotions)
}

// ForStandbyLeader returns the metadata for a standby leader whose server has the WAL local. It lists this cluster's
// promotions that are in the history of local; promotions by the remote cluster have no ID. The argument receives
// reports whether the server receives WAL from the remote cluster. Until it does, local may still be the server's
// previous WAL, so the list of remote promotions is left unchanged.
func (n LeaseMetadata) ForStandbyLeader(local Branch, receives bool) LeaseMetadata {
	if n.StandbyLeader = true; !local.History.Known() {
		return n
	}
	remotePromotions := n.RemotePromotions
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
		Before: n.Before.truncateBeforeChain(maximum - 1)}
}

// WithoutPromotion returns the metadata as it was before Promotion was announced. Use it if that promotion never happened.
func (n LeaseMetadata) WithoutPromotion() LeaseMetadata {
	if n.Before == nil { // the promotion continued the current lineage
		return n.popPromotion()
	}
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
