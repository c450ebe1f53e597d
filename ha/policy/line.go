package policy

import (
	"fmt"
	"slices"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/postgres/wal"
)

// The cluster's line is the WAL that every primary of it has continued. Whoever has left it must not lead, however far
// its own WAL reaches.

// leftLine says why this node's WAL is not on the cluster's line, by the promotions that the lease record knows
// (hazard B9: a dead branch can have the larger LSN); empty: it is, as far as is known.
func leftLine(v View) string {
	b := v.Server.Branch
	from := v.Server.Upstream
	if v.Server.Alone {
		from = ""
	}
	return leftLineOf(v, b.History, b.End, b.Promotions, from)
}

// leftLineOf judges any branch, of a server that streams from the member from: by the record, or, when an operator
// deleted that, by the key `history`.
func leftLineOf(v View, h wal.History, end wal.Position, mine []cluster.Promotion, from string) string {
	if v.Lease.Note.Promotion.ID == "" && !v.Lease.Note.Follows {
		if why := offHistory(v.Cluster.History.Lines, h, end); why != "" && !nobodyOnHistory(v) {
			return why
		}
		return ""
	}
	note := knownNote(v)
	if v.Cluster.Config.StandbyCluster { // whoever leads gets its data from there, whatever it has now
		note.Outside = nil
	}
	if note.Follows && nobodyOnLine(v, note) {
		return ""
	}
	return leftNote(note, h, end, mine, from)
}

// nobodyOnLine reports whether all members answer, among them whoever wrote the record while the cluster followed
// another one, and that none has the WAL that the record names. That leader has replaced its data and could not tell
// any more: then the line is nowhere, and keeps nobody from leading.
func nobodyOnLine(v View, note cluster.Note) bool {
	b, writer := v.Server.Branch, v.Lease.Holder == v.Self.Name
	for _, p := range v.Peers {
		if !p.Answered || !noData(v, p) && leftNote(note, p.History, p.End, p.Promotions, "") == "" {
			return false
		}
		writer = writer || p.Name == v.Lease.Holder
	}
	return writer && leftNote(note, b.History, b.End, b.Promotions, v.Server.Upstream) != ""
}

// nobodyOnHistory reports whether all members answer and that none of them has the WAL that the key `history`
// describes. Its writer may have led for a moment only, and others went another way before they wrote theirs: then the
// key keeps nobody from leading.
func nobodyOnHistory(v View) bool {
	lines, b := v.Cluster.History.Lines, v.Server.Branch
	return offHistory(lines, b.History, b.End) != "" && !slices.ContainsFunc(v.Peers, func(p Peer) bool {
		return !p.Answered || !noData(v, p) && offHistory(lines, p.History, p.End) == ""
	})
}

// offHistory says why a branch is not the one that the key `history` describes.
func offHistory(lines []cluster.HistoryLine, h wal.History, end wal.Position) string {
	for _, l := range lines {
		if end.Timeline == l.Timeline && end.LSN > l.LSN {
			return fmt.Sprintf("its WAL on timeline %d ends at %v, beyond %v, where the key history says that the timeline ended", end.Timeline, end.LSN, l.LSN)
		}
		if end.Timeline > l.Timeline && h.Known() {
			i := slices.IndexFunc(h.Switches, func(s wal.Switch) bool { return s.Timeline == l.Timeline })
			if i < 0 || h.Switches[i].LSN != l.LSN {
				return fmt.Sprintf("its timeline %d did not branch off timeline %d where the key history says",
					end.Timeline, l.Timeline)
			}
		}
	}
	return ""
}

// knownNote is the note without promotions that were announced and certainly never made. What such a one had replaced
// is the cluster's line again.
func knownNote(v View) cluster.Note {
	n := v.Lease.Note
	for n.Promotion.ID != "" && (neverMade(v, n.Promotion) || neverMadeHere(v, n.Promotion)) {
		if n.Before == nil { // those before it were made: the announcement went on with them
			return n.Without()
		}
		n = n.Without()
	}
	return n
}

// neverMade reports whether a promotion was announced and certainly never made: its maker answers, and is on an earlier
// timeline, or has no data any more. It cannot be made any more either, once another member may take the lease.
func neverMade(v View, announced cluster.Promotion) bool {
	maker := announced.Maker()
	if maker == "" || !v.Lease.mayTake() && !v.Lease.Open || cameAbout(v, announced) {
		return false
	}
	end, primary, none := v.Server.Branch.End, v.Server.Role == RolePrimary, v.Server.Data == DataEmpty
	if maker != v.Self.Name {
		p, ok := peer(v, maker)
		if !ok || !p.Answered || p.Age > peerFresh {
			return false
		}
		end, primary, none = p.End, p.Running && !p.InRecovery, noData(v, p)
	}
	return none || end.LSN != 0 && end.Timeline != 0 && end.Timeline < announced.Timeline && !primary
}

// neverMadeHere reports whether this member announced a promotion and did not make it, although its WAL may be on that
// timeline: the leader of a standby cluster that is stalled after the announcement can receive the timeline from the
// remote cluster. A member records a promotion before it makes it, so one that has kept its state knows.
func neverMadeHere(v View, announced cluster.Promotion) bool {
	s := v.Server
	keptState := v.Store.LastHolder == v.Self.Name && !s.Restore.Here
	leaseFree := v.Lease.mayTake() || v.Lease.Open
	if announced.Maker() != v.Self.Name || !keptState || !leaseFree || cameAbout(v, announced) {
		return false
	}
	made := slices.ContainsFunc(s.Branch.Promotions, func(p cluster.Promotion) bool { return p.ID == announced.ID })
	neverPrimary := !s.WasPrimary && s.StartedAs != RolePrimary && s.Role != RolePrimary
	return s.Branch.End.LSN != 0 && neverPrimary && !made
}

// noData reports whether a member that answers has none. Its key has to say so, too: one that has just started knows
// nothing of its data yet.
func noData(v View, p Peer) bool {
	m, _ := v.Cluster.Member(p.Name)
	return !p.Patroni && !p.Running && p.End == wal.Position{} && !p.History.Known() &&
		m.Role == cluster.RoleUninitialized
}

// cameAbout reports whether a member other than its maker has come along a promotion: the maker may have lost its data
// since, or another machine may answer under its name. What the maker knows is its announcement.
func cameAbout(v View, made cluster.Promotion) bool {
	is := func(p cluster.Promotion) bool { return p.ID == made.ID }
	return v.Self.Name != made.Maker() && slices.ContainsFunc(v.Server.Branch.Promotions, is) ||
		slices.ContainsFunc(v.Peers, func(p Peer) bool {
			return p.Answered && p.Name != made.Maker() && slices.ContainsFunc(p.Promotions, is)
		})
}

func leftNote(note cluster.Note, h wal.History, end wal.Position, mine []cluster.Promotion, from string) string {
	line, sure := note.Line(), wal.Timeline(0)
	for _, p := range slices.Backward(line) {
		// The state directory can name a promotion that a rolled-back data directory has not reached.
		reached := func(m cluster.Promotion) bool { return m.ID == p.ID && (end.LSN == 0 || m.Timeline <= end.Timeline) }
		if slices.ContainsFunc(mine, reached) {
			sure = p.Timeline
			break // under whatever number it came about; it vouches for what was before
		}
		if end.Timeline < p.Timeline {
			if end.LSN > p.LSN {
				return fmt.Sprintf("its WAL on timeline %d ends at %v, beyond %v, where timeline %d begins",
					end.Timeline, end.LSN, p.LSN, p.Timeline)
			}
			continue
		}
		if begin, on := h.Begin(p.Timeline); h.Known() && (!on || begin != p.LSN) {
			return fmt.Sprintf("its timeline %d did not come from the cluster's timeline %d", end.Timeline, p.Timeline)
		}
		switch id := promotionID(mine, p.Timeline); {
		case id != "":
			return fmt.Sprintf("its timeline %d was made by another promotion than the cluster's", p.Timeline)
		case p.Maker() != "" && p.Maker() != from:
			return fmt.Sprintf("it is not known which promotion made its timeline %d, and it does not follow %s, which made the cluster's", p.Timeline, p.Maker())
		}
	}
	for _, p := range note.Outside {
		begin, on := h.Begin(p.Timeline)
		if p.Timeline > sure && (end.Timeline < p.Timeline && end.LSN > p.LSN ||
			end.Timeline >= p.Timeline && h.Known() && (!on || begin != p.LSN)) {
			return fmt.Sprintf("its data is from before the cluster followed another one, and left that one's line at %v", p.LSN)
		}
	}
	// Every promotion of a pgregent member is announced in the record: one that the record does not name any more was
	// replaced by another line.
	for _, m := range mine {
		after := len(line) > 0 && m.Timeline > line[0].Timeline || len(line) == 0 && note.Follows
		if _, on := h.Begin(m.Timeline); after && on && m.Timeline <= end.Timeline &&
			!slices.ContainsFunc(line, func(p cluster.Promotion) bool { return p.ID == m.ID }) {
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

func tip(v View) wal.Timeline { return v.Server.Branch.History.Tip }

// sameLine reports whether the stopped directory is certainly the cluster's last primary, so that it may go on writing
// on its own timeline: it was a primary, and its timeline is the last one that the cluster knows, by the same promotion
// (hazards B9, B10). In doubt the answer is no: then it starts as a replica and gets a timeline of its own.
func sameLine(v View) bool {
	if !v.Server.WasPrimary || v.Server.Restore.Prepared {
		return false
	}
	overwritten := flushedWAL(v).Overwritten.Timeline
	if v.Server.Rollback.Unconfirmed || overwritten != 0 && overwritten == tip(v) {
		return false
	}
	last := v.Lease.Note.Promotion
	known := last.Timeline
	if lines := v.Cluster.History.Lines; len(lines) > 0 {
		known = max(known, lines[len(lines)-1].Timeline+1)
	}
	if known != 0 && tip(v) != known {
		return false
	}
	if last.ID != "" && last.Timeline == tip(v) {
		return promotionID(v.Server.Branch.Promotions, tip(v)) == last.ID
	}
	return true
}
