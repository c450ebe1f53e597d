package simcluster

import (
	"github.com/pgregent/pgregent/postgres/wal"
)

// walRecord is one record of the model's write-ahead log. Records form a tree, and a server's WAL is the path from the
// root to its tip. So copying WAL copies a pointer, and equal content means the same record.
type walRecord struct {
	parent *walRecord
	branch *walBranch
	lsn    wal.LSN // the end of the record
	depth  int     // distance from the root
}

// walBranch is a timeline as created by one promotion. Two branches may have the same timeline ID.
type walBranch struct {
	tli      wal.Timeline
	startLSN wal.LSN
	parent   *walBranch
	sysid    string
	history  wal.History
}

// firstLSN is where the WAL of a new cluster ends.
const firstLSN wal.LSN = 0x3000000

// initialWALRecord returns the first record of a cluster that initdb made.
func initialWALRecord(sysid string) *walRecord {
	b := &walBranch{tli: 1, startLSN: firstLSN, sysid: sysid, history: wal.History{Tip: 1}}
	return &walRecord{branch: b, lsn: firstLSN}
}

func (r *walRecord) position() wal.Position { return wal.Position{Timeline: r.branch.tli, LSN: r.lsn} }

// append returns the record that follows r on the same timeline.
func (r *walRecord) append(bytes wal.LSN) *walRecord {
	return &walRecord{parent: r, branch: r.branch, lsn: r.lsn + bytes, depth: r.depth + 1}
}

// fork returns the end-of-recovery record of a promotion at r.
func (r *walRecord) fork(tli wal.Timeline) *walRecord {
	old := r.branch.history
	h := wal.History{Tip: tli, Switches: make([]wal.Switch, 0, len(old.Switches)+1)}
	h.Switches = append(h.Switches, old.Switches...)
	h.Switches = append(h.Switches, wal.Switch{Timeline: old.Tip, LSN: r.lsn, Reason: "no recovery target specified"})
	b := &walBranch{tli: tli, startLSN: r.lsn, parent: r.branch, sysid: r.branch.sysid, history: h}
	return &walRecord{parent: r, branch: b, lsn: r.lsn + endOfRecoverySize, depth: r.depth + 1}
}

const endOfRecoverySize wal.LSN = 0x60

// contains reports whether r's WAL contains x.
func (r *walRecord) contains(x *walRecord) bool {
	for r != nil && r.depth > x.depth {
		r = r.parent
	}
	return r == x
}

// hasDivergedFrom reports whether r and x each have records that the other lacks. It is false if either is nil.
func (r *walRecord) hasDivergedFrom(x *walRecord) bool {
	return r != nil && x != nil && !r.contains(x) && !x.contains(r)
}

// commonAncestor returns the last record that both contain, nil when there is none.
func (r *walRecord) commonAncestor(x *walRecord) *walRecord {
	for r != x {
		switch {
		case r == nil || x == nil:
			return nil
		case r.depth > x.depth:
			r = r.parent
		case x.depth > r.depth:
			x = x.parent
		default:
			r, x = r.parent, x.parent
		}
	}
	return r
}

// timelinesAllowStreaming is PostgreSQL's own check before streaming from a server whose WAL ends at up. It compares
// only timeline IDs and LSNs, never content.
func timelinesAllowStreaming(local, up *walRecord) bool {
	if local.branch.sysid != up.branch.sysid {
		return false
	}
	if local.branch.tli == up.branch.tli {
		return local.lsn <= up.lsn
	}
	for _, s := range up.branch.history.Switches {
		if s.Timeline == local.branch.tli {
			return local.lsn <= s.LSN
		}
	}
	return false
}

// predictRewind returns what pg_rewind concludes from the two histories. needed is false if it reports that no rewind is
// required. safe reports, based on content, whether the result would match the source.
func predictRewind(local, source *walRecord, localControl, sourceControl wal.Timeline) (needed, safe bool) {
	if localControl == sourceControl {
		return false, source.contains(local) || local.contains(source)
	}
	fork := forkLSNByTimelineIDs(local.branch, source.branch)
	if local.lsn <= fork { // pg_rewind sees a direct ancestor
		return false, source.contains(local)
	}
	if c := local.commonAncestor(source); c == nil || c.lsn < fork {
		return true, false
	}
	return true, true
}

// conflictingTimeline returns the newest timeline ID that both histories have with the same parent, if it comes from
// different promotions that have no IDs, and 0 otherwise.
func conflictingTimeline(local, remote *walRecord) wal.Timeline {
	if local == nil {
		return 0
	}
	for b := remote.branch; b != nil; b = b.parent {
		for a := local.branch; a != nil; a = a.parent {
			if a.tli != b.tli || a.parent == nil || a.history.BranchPoint(a.tli) != b.history.BranchPoint(b.tli) {
				continue
			}
			if unlabeled := a.history.PromotionID(a.tli)+b.history.PromotionID(b.tli) == ""; unlabeled && a != b {
				return a.tli
			}
			return 0
		}
	}
	return 0
}

// forkLSNByTimelineIDs returns where two histories diverge, judging only by timeline IDs and LSNs.
func forkLSNByTimelineIDs(a, b *walBranch) wal.LSN {
	ha, hb := a.history, b.history
	for i := 0; ; i++ {
		ta, ea := historyEntry(ha, i)
		tb, eb := historyEntry(hb, i)
		if ta == 0 || tb == 0 || ta != tb {
			if i == 0 {
				return 0
			}
			_, pa := historyEntry(ha, i-1)
			_, pb := historyEntry(hb, i-1)
			return min(pa, pb)
		}
		if ea != eb {
			return min(ea, eb)
		}
	}
}

// historyEntry returns the i-th timeline of a history and its end. The current timeline has no end.
func historyEntry(h wal.History, i int) (wal.Timeline, wal.LSN) {
	switch {
	case i < len(h.Switches):
		return h.Switches[i].Timeline, h.Switches[i].LSN
	case i == len(h.Switches):
		return h.Tip, ^wal.LSN(0)
	default:
		return 0, 0
	}
}
