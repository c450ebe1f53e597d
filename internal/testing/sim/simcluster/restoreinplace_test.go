package simcluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/wire/eventlog"
)

// restoreRun is a restore in place under load. Its leader is a, and its target lies before the switchover to a.
type restoreRun struct {
	t        *testing.T
	scenario *Scenario
	script   []string
}

func beginRestore(t *testing.T, seed int, settings string) *restoreRun {
	r := &restoreRun{t: t, scenario: NewScenario(Options{}, true)}
	r.do(fmt.Sprintf("model seed=%d jitter=5ms writes=500ms drain=50ms agent-grace=1s", seed))
	r.do("cluster b a c " + settings + "; run 4s; switchover b a; run 8s")
	r.do(fmt.Sprintf("restore-in-place c back=%d confirm", []int{5, 24}[seed%2])) // on either timeline
	return r
}

func (r *restoreRun) do(commands string) {
	for command := range strings.SplitSeq(commands, "; ") {
		r.script = append(r.script, command)
		require.NoError(r.t, r.scenario.Do(command), command)
	}
}

// finish heals the cluster, and reports whether the restore was committed. It fails the test unless the invariants hold, all
// members are on one branch, and nothing is left of the restore.
func (r *restoreRun) finish() (wasCommitted bool) {
	// A restore whose operator has died before the confirmation waits for another one.
	r.do("run 12s; heal; restart a b c; run 5s; settle 120s; restore-in-place a cancel; run 3s; settle 120s")
	w := r.scenario.World()
	defer w.Close()
	w.RunUntil(time.Minute, func() bool {
		hasCopy := slices.ContainsFunc(w.nodes, func(n *Node) bool { return n.replacement.Phase != "" })
		return !hasCopy && w.restoreRequest.ID == ""
	})
	script := strings.Join(r.script, "\n")
	require.Empty(r.t, w.Violations(), script)
	require.False(r.t, cluster.FromSnapshot(w.store.snapshot()).Restore.Active(), script)
	require.Empty(r.t, w.restoreRequest.ID, script)
	wasCommitted = len(w.oracle.committedForks) > 0
	for _, n := range w.nodes {
		require.Empty(r.t, n.replacement.Phase, script)
		if wasCommitted {
			require.True(r.t, n.disk.walTip.contains(w.oracle.committedForks[0]), script)
		}
	}
	return wasCommitted
}

var restoreModes = []string{"synchronous_mode=quorum failsafe=on early=on", "synchronous_mode=true", "synchronous_mode=false"}

// restoreProgress changes with every step of a restore that a fault can interrupt.
func restoreProgress(w *World) string {
	progress := fmt.Sprint(w.store.item(cluster.KeyRestore).Version, w.restoreRequest.Confirmed, w.restoreRequest.kept != nil)
	for _, n := range w.nodes {
		progress += fmt.Sprint(n.replacement.Phase, n.pg.state, n.pg.streaming)
	}
	return progress
}

// TestRestoreInPlaceKilledAtEveryStep kills the leader and a standby right after each step of a restore, and injects the other
// faults after every fifth step, unless -short is set.
func TestRestoreInPlaceKilledAtEveryStep(t *testing.T) {
	faults := map[string]string{
		"PrimaryMachine":  "kill a",
		"PrimaryReboots":  "kill a; run 1s; restart a",
		"PrimaryAgent":    "kill-agent a; run 200ms; restart a",
		"PrimaryGuard":    "kill-guard a",
		"PrimaryFrozen":   "freeze a 12s",
		"PrimaryIsolated": "cut a",
		"PrimaryStopped":  "stop a",
		"LostReplies":     "lose-reply a; lose-reply a; lose-reply a",
		"LateCommit":      "slow-dcs a 4s",
		"StandbyMachine":  "kill b",
		"StandbyReboots":  "kill c; run 1s; restart c",
		"AllMachines":     "kill a b c",
		"OnlyOldData":     "kill c; run 3s; kill a b; restart c",
		"DCS":             "cut a dcs; cut b dcs; cut c dcs",
		"Cancel":          "restore-in-place b cancel",
		"Switchover":      "switchover a b",
		"Restart":         "restart-postgres a; restart-postgres b",
		"Reinit":          "reinit b",
		"InstallFails":    "fail a restore-install restore-install restore-install; fail b restore-install restore-install restore-install",
		"PrimaryDisk":     "hang-disk a 20s",
		"StandbyDisk":     "hang-disk b 20s",
		"Pause":           "pause on; run 10s; pause off",
	}
	for name, fault := range faults {
		stride := 5
		if name == "PrimaryMachine" || name == "StandbyReboots" {
			stride = 1
		} else if testing.Short() {
			continue
		}
		t.Run(name, func(t *testing.T) {
			ended := map[bool]int{}
			for step, isOver := 1+len(name)%stride, false; !isOver; step += stride {
				r := beginRestore(t, step, restoreModes[(step+len(name))%len(restoreModes)])
				w := r.scenario.World()
				for range step {
					before, began := restoreProgress(w), w.now
					isOver = !w.RunUntil(5*time.Second, func() bool { return restoreProgress(w) != before })
					r.script = append(r.script, fmt.Sprint("run ", w.now-began))
				}
				r.do(fault)
				ended[r.finish()]++
			}
			t.Log(ended)
			require.NotZero(t, ended[true], "no fault came after the commit point")
		})
	}
}

func TestOverviewReportsRestoreInPlace(t *testing.T) {
	for name, c := range map[string]struct {
		before, fault  string
		faultIn        cluster.OperationState
		kind, recorded string
	}{
		"committed": {kind: eventlog.KindRestore, recorded: eventlog.Restored},
		"leader lost after the commit": {faultIn: cluster.RestoreCommitted, fault: "kill a; run 30s; restart a",
			kind: eventlog.KindRestore, recorded: eventlog.Restored},
		"abandoned": {before: "fail a restore-archive; ", kind: eventlog.KindRestart, recorded: eventlog.RestoreAbandoned},
		"leader lost before the commit": {faultIn: cluster.RestoreCutover, fault: "kill a; run 30s; restart a",
			kind: eventlog.KindFailover, recorded: eventlog.RestoreAbandoned},
	} {
		t.Run(name, func(t *testing.T) {
			r := &restoreRun{t: t, scenario: NewScenario(Options{}, true)}
			r.do("cluster a b c; write a; write a; write a; run 60s; " + c.before + "restore-in-place a back=2 confirm")
			w := r.scenario.World()
			defer w.Close()
			if c.fault != "" {
				require.True(t, w.RunUntil(time.Minute, func() bool { return cluster.FromSnapshot(w.store.snapshot()).Restore.State == c.faultIn }))
				r.do(c.fault)
			}
			r.do("run 60s")
			timeline := requestOverview(t, w).Timeline
			require.Len(t, timeline.Outages, 1)
			require.Equal(t, c.kind, timeline.Outages[0].Kind)
			require.NotEmpty(t, recordersOf(timeline, c.recorded))
			require.Empty(t, w.Violations())
		})
	}
}

// The timeline of a restore is above one that another member has announced, although the archive knows nothing of that one.
func TestRestoreSkipsAnnouncedTimeline(t *testing.T) {
	r := &restoreRun{t: t, scenario: NewScenario(Options{}, true)}
	r.do("model seed=1 jitter=5ms writes=500ms drain=50ms agent-grace=1s")
	r.do("cluster a b c; run 8s; tag c nofailover=true; fail b pre_promote; run 2s; switchover a b; run 60s; settle 120s")
	w := r.scenario.World()
	announced := w.oracle.announcements[len(w.oracle.announcements)-1]
	require.Equal(t, "b", announced.Member())
	require.Less(t, w.nodes[0].disk.newestTimeline, announced.Timeline)
	r.do("restore-in-place c back=5 confirm; run 30s")
	require.True(t, r.finish())
	require.Greater(t, w.oracle.committedForks[0].branch.tli, announced.Timeline)
}
