package backups

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/wal"
)

// TestRandomHistories checks the decisions against a model of recovery, after every event of random histories:
//
//   - Every point of an advertised range restores exactly the commits of its branch up to that point.
//   - An expiry leaves every point of the retention period restorable that was so before.
//   - The backup that is due makes the present restorable.
func TestRandomHistories(t *testing.T) {
	for seed := range uint64(60) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			w := newWorld(t)
			policy := backup.Policy{Retention: 2 * day, FullInterval: 3 * day}.WithDefaults()
			for range 80 {
				w.now = w.now.Add(time.Duration(random.IntN(6*60)) * time.Minute)
				w.randomEvent(random, policy)
				w.checkRanges(random)
			}
		})
	}
}

func (w *world) randomEvent(random *rand.Rand, policy backup.Policy) {
	// earlier returns a position between two records of the current system, at most that far back.
	earlier := func(distance wal.LSN) wal.LSN {
		positions := []wal.LSN{w.lsn}
		for _, r := range w.records[w.inherited:] {
			if r.LSN+distance >= w.lsn {
				positions = append(positions, r.LSN, r.LSN+64)
			}
		}
		return positions[random.IntN(len(positions))]
	}
	switch event := random.IntN(100); {
	case event < 25:
		w.commit()
	case event < 40:
		w.flush()
	case event < 48:
		w.switchWAL()
	case event < 54:
		w.backUp(random.IntN(2) == 0)
	case event < 66:
		w.backUp(w.survey().needsFullBackup())
		now := w.flush().Time.Add(-time.Microsecond)
		_, err := w.plan(backup.Target{Time: now})
		require.NoError(w.t, err, "after a backup")
	case event < 76:
		timelineStart, _ := w.history.StartLSN(w.history.Tip)
		w.commit()
		at := max(earlier(3*segmentSize), timelineStart+64)
		if random.IntN(2) == 0 { // The old primary archives what it has written after the fork.
			w.flush()
		}
		w.failOver(at)
	case event < 79:
		w.restoreInPlace(earlier(20 * segmentSize))
	case event < 81:
		w.upgrade()
	case event < 85:
		w.lose(earlier(10 * segmentSize))
	case event < 88 && len(w.backups) > 0:
		w.damage(w.backups[random.IntN(len(w.backups))])
	default:
		w.checkExpiry(policy)
	}
}

func (w *world) checkRanges(random *rand.Rand) {
	inv := w.survey()
	branches := maps.Clone(w.past)
	branches[w.id()] = w.records
	for _, r := range inv.ranges() {
		between := r.From.Add(time.Duration(random.Int64N(int64(r.To.Sub(r.From)) + 1)))
		targets := []backup.Target{{Time: r.From}, {Time: between}, {Time: r.To}}
		if r.SystemID == w.branch.SystemID {
			targets = append(targets, backup.Target{LSN: r.FromLSN}, backup.Target{LSN: r.ToLSN})
		}
		for _, target := range targets {
			target.Timeline = r.Timeline
			recovery, err := inv.recoveryInRange(target)
			require.NoError(w.t, err)
			require.Empty(w.t, inv.flawOf(recovery.Backup))
			if r.Timeline == 0 && r.SystemID == w.branch.SystemID {
				require.Equal(w.t, w.branch, recovery.Branch)
			}
			want := slices.DeleteFunc(slices.Clone(branches[branchID{recovery.Branch.SystemID, tipOf(recovery.Branch)}]),
				func(c feature.WALRecord) bool {
					return target.LSN == 0 && c.Time.After(target.Time) || target.LSN != 0 && c.LSN >= target.LSN
				})
			got, err := w.restore(recovery)
			require.NoError(w.t, err, "%+v", target)
			require.True(w.t, slices.Equal(want, got), "%+v restores %v instead of %v", target, got, want)
		}
	}
}

func (w *world) checkExpiry(policy backup.Policy) {
	before := w.survey()
	w.expire(before.expired(policy))
	w.manifest = w.survey().prunedManifest(policy)
	after := w.survey()
	require.Empty(w.t, after.expired(policy))

	_, hadLatest := before.latest(before.current)
	_, hasLatest := after.latest(after.current)
	require.Equal(w.t, hadLatest, hasLatest)
	for _, r := range before.ranges() {
		from := slices.MaxFunc([]time.Time{r.From, w.now.Add(-policy.Retention)}, time.Time.Compare)
		if !from.After(r.To) {
			_, err := after.recoveryInRange(backup.Target{Time: from, Timeline: r.Timeline})
			require.NoError(w.t, err, "after an expiry")
		}
	}
}
