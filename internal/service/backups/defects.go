package backups

import (
	"fmt"
	"slices"

	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/wal"
)

func (inv *inventory) defects() []backup.Defect {
	return slices.Concat(inv.damagedBackups(), inv.gaps(), inv.strayTimelines())
}

func (inv *inventory) damagedBackups() (found []backup.Defect) {
	latest, _ := inv.latest(inv.current)
	for _, b := range inv.catalog.Backups {
		if flaw := inv.flawOf(b); flaw != "" {
			kind := backup.DefectDamagedBackup
			if flaw == badPagesFlaw {
				kind = backup.DefectBadPages
			}
			found = append(found, backup.Defect{Kind: kind, Detail: "backup " + b.Label + " " + flaw,
				Superseded: latest.StartedAt.After(b.StartedAt)})
		}
	}
	return found
}

// gaps returns the WAL that each lineage lacks after the start of its first backup.
func (inv *inventory) gaps() (found []backup.Defect) {
	_, isSuperseded := inv.latest(inv.current)
	for _, l := range inv.lineages() {
		first := slices.IndexFunc(inv.catalog.Backups, l.contains)
		if first < 0 {
			continue
		}
		needed := inv.catalog.Backups[first].Start.LSN
		needed -= needed % l.segmentSize
		resume := func(at wal.LSN) {
			if at <= needed {
				return
			}
			detail := fmt.Sprintf("WAL segment %s is missing or damaged", l.segmentName(needed))
			if lastMissing := at - l.segmentSize; lastMissing > needed {
				detail = fmt.Sprintf("WAL segments %s to %s are missing or damaged", l.segmentName(needed), l.segmentName(lastMissing))
			}
			// Branches share the WAL before their fork, and so its gaps.
			if gap := (backup.Defect{Kind: backup.DefectArchiveGap, Detail: detail, Superseded: isSuperseded}); !slices.Contains(found, gap) {
				found = append(found, gap)
			}
		}
		for _, s := range l.stretches {
			resume(s.from)
			needed = max(needed, s.to)
		}
		if l == inv.current {
			resume(inv.archivedUntil)
		}
	}
	return found
}

// relevantTimelines returns the timelines in the current archive that a recovery could follow, in ascending order.
func (inv *inventory) relevantTimelines() []wal.Timeline {
	oldest := inv.current.history.Tip
	for _, b := range inv.catalog.Backups {
		if b.SystemID == inv.current.SystemID {
			oldest = min(oldest, b.Start.Timeline)
		}
	}
	return slices.DeleteFunc(archivedTimelines(inv.catalog, inv.current.SystemID), func(tl wal.Timeline) bool { return tl < oldest })
}

// strayTimelines returns the timelines that a server outside the cluster has archived, such as a restored copy. pgregent
// restores with the history files of the manifest, but other tools follow the archive.
func (inv *inventory) strayTimelines() (found []backup.Defect) {
	tip := inv.current.history.Tip
	latest, _ := inv.latest(inv.current)
	for _, tl := range inv.relevantTimelines() {
		content, isArchived := inv.historyFiles[tl]
		archived, _ := wal.ParseHistory(tl, []byte(content))
		own, isOwn := inv.ownHistory(tl)
		stray := backup.Defect{Kind: backup.DefectStrayTimeline}
		switch {
		case isOwn && isArchived && !sameSwitches(own, archived):
			stray.Detail = fmt.Sprintf("the history file of timeline %d in the archive differs from the cluster's", tl)
			stray.Superseded = tl < latest.Start.Timeline
		case isOwn:
			continue
		case content == wal.SkippedTimelineHistory:
			continue
		case tl < tip && archived.PromotionID(tl) != "":
			continue // A member was promoted, and was replaced before any other member had followed it.
		default:
			stray.Detail = fmt.Sprintf("the archive has timeline %d, which is not part of the cluster's history", tl)
			stray.Superseded = tl < tip
		}
		found = append(found, stray)
	}
	return found
}

// ownHistory returns the history of a timeline as the cluster knows it, and false if the cluster has not been on it.
func (inv *inventory) ownHistory(tl wal.Timeline) (wal.History, bool) {
	for _, l := range slices.Backward(inv.lineages()) {
		if _, isOn := l.history.StartLSN(tl); isOn && l.SystemID == inv.current.SystemID {
			earlier := slices.DeleteFunc(slices.Clone(l.history.Switches), func(s wal.Switch) bool { return s.Timeline >= tl })
			return wal.History{Tip: tl, Switches: earlier}, true
		}
	}
	return wal.History{}, false
}

func sameSwitches(a, b wal.History) bool {
	return slices.EqualFunc(a.Switches, b.Switches, func(s, t wal.Switch) bool {
		return s.Timeline == t.Timeline && s.LSN == t.LSN && s.PromotionID == t.PromotionID
	})
}
