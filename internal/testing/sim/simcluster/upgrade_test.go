package simcluster

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/pg/feature"
)

// upgradeWithFault runs an upgrade under load, injects a fault after the given time, and returns how the upgrade ended.
// It fails the test unless the invariants hold and all members end up healthy on one version.
func upgradeWithFault(t *testing.T, seed int, settings string, after time.Duration, fault string) cluster.OperationState {
	t.Helper()
	commands := []string{
		fmt.Sprintf("model seed=%d jitter=5ms writes=300ms drain=50ms agent-grace=1s", seed),
		"cluster b a c " + settings, "switchover b a", "run 20s", // The old version is on timeline 2.
		"upgrade c", fmt.Sprint("run ", after),
	}
	commands = append(commands, strings.Split(fault, "; ")...)
	commands = append(commands, "run 20s", "heal", "restart a b c", "run 60s", "settle 120s")

	scenario := NewScenario(Options{}, true)
	for _, command := range commands {
		require.NoError(t, scenario.Do(command))
	}
	w := scenario.World()
	defer w.Close()
	script := strings.Join(commands, "\n")
	require.Empty(t, w.Violations(), script)

	u := cluster.FromSnapshot(w.store.snapshot()).Upgrade
	require.False(t, u.Active(), script)
	for _, n := range w.nodes {
		if u.State == cluster.OperationDone {
			require.Equal(t, u.NewSystemID, n.disk.walTip.branch.sysid, script)
		} else {
			require.Equal(t, u.OldSystemID, n.disk.walTip.branch.sysid, script)
			require.Equal(t, feature.UpgradeNone, n.upgrade.Phase, script)
		}
	}
	return u.State
}

// TestUpgradeSurvivesFaults injects each fault at times that cover all steps of an upgrade, which takes about 7 s. With
// -short, it uses a quarter of them.
func TestUpgradeSurvivesFaults(t *testing.T) {
	faults := map[string]string{
		"PrimaryMachine":  "kill a",
		"PrimaryReboots":  "kill a; run 1s; restart a",
		"PrimaryAgent":    "kill-agent a; run 200ms; restart a",
		"PrimaryGuard":    "kill-guard a",
		"PrimaryFrozen":   "freeze a 12s",
		"PrimaryIsolated": "cut a",
		"PrimaryStopped":  "stop a",
		"LostReplies":     "lose-reply a; lose-reply a; lose-reply a",
		"StandbyMachine":  "kill b",
		"StandbyReboots":  "kill b; run 1s; restart b",
		"AllMachines":     "kill a b c",
		"DCS":             "cut a dcs; cut b dcs; cut c dcs",
		"Cancel":          "upgrade b cancel",
		"Switchover":      "switchover a b",
		"Restart":         "restart-postgres a; restart-postgres b",
		"Reinit":          "reinit b",
		"DiskFails":       "fail a pg_upgrade upgrade-rollback upgrade-rollback upgrade-rollback upgrade-commit upgrade-commit upgrade-commit",
		"PrimaryDisk":     "hang-disk a 20s",
		"StandbyDisk":     "hang-disk b 20s",
		"Pause":           "pause on; run 10s; pause off",
	}
	modes := []string{"synchronous_mode=quorum failsafe=on early=on", "synchronous_mode=true", "synchronous_mode=false"}
	for name, fault := range faults {
		t.Run(name, func(t *testing.T) {
			ended := map[cluster.OperationState]int{}
			for i := range upgradeFaultTimes {
				if testing.Short() && i%4 != 3 {
					continue
				}
				after := 100*time.Millisecond + 9*time.Second*time.Duration(i)/upgradeFaultTimes
				ended[upgradeWithFault(t, i+1, modes[i%len(modes)], after, fault)]++
			}
			t.Log(ended)
			require.NotZero(t, ended[cluster.OperationDone], "no fault came after the commit point")
		})
	}
}

const upgradeFaultTimes = 12
