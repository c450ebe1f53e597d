package backups

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/wal"
)

// describeDiscardedTime returns a warning if the cluster was on a branch at the target time of r that it has since abandoned,
// and otherwise "". The recovery then yields older data than the cluster had at that time. inv must have its last commits.
func (s *surveyor) describeDiscardedTime(ctx context.Context, inv *inventory, r backup.Recovery) string {
	at := r.Target.Time
	restored, err := r.Branch.History()
	if at.IsZero() || r.Target.Timeline != 0 || err != nil {
		return ""
	}
	// The cluster was on the first branch that it left after that time.
	left := slices.DeleteFunc(inv.lineages(), func(l *lineage) bool {
		return !l.Abandoned || l.SystemID != r.Branch.SystemID || l.endedBefore(at)
	})
	slices.SortStableFunc(left, func(a, b *lineage) int { return a.EndedAt.Compare(b.EndedAt) })
	for _, l := range left {
		tip := l.history.Tip
		options := fmt.Sprintf("add --timeline %d", tip)
		alternative, err := inv.recoveryInRange(backup.Target{Time: at, Timeline: tip})
		if err != nil { // A time after the last commit of the branch is outside its range.
			options = fmt.Sprintf("use --to latest --timeline %d", tip)
			alternative, err = inv.recoveryToEnd(backup.Target{Timeline: tip})
			if err != nil || l.stretches[len(l.stretches)-1].lastCommit.Time.After(at) {
				continue
			}
		}
		fork, ok := l.history.ForkPoint(restored, wal.Position{Timeline: tip, LSN: math.MaxUint64})
		if ok && s.hasCommitsAfterFork(ctx, alternative, fork.LSN, at) {
			return fmt.Sprintf("%s lies in a period that an earlier restore has discarded, so the result lacks the commits of "+
				"that period; to get the data that the cluster had at that time, %s", formatTime(at), options)
		}
	}
	return ""
}

// hasCommitsAfterFork reports whether r contains anything that was written after fork and no later than at. It reports false if
// the archive cannot be read, because a restore must not fail for the sake of a warning about another branch.
func (s *surveyor) hasCommitsAfterFork(ctx context.Context, r backup.Recovery, fork wal.LSN, at time.Time) (found bool) {
	if r.Backup.Stop.LSN > fork {
		return true
	}
	_ = s.scanner.ScanWAL(ctx, s.repo, r.Branch, r.Backup.Major, fork, r.ArchiveEnd, func(c feature.WALRecord) bool {
		found = c.XID != 0 && !c.Time.After(at)
		return c.XID == 0
	})
	return found
}
