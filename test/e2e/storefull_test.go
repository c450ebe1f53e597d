package e2e

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestStoreFull fills etcd so that it serves reads but rejects writes, and the lease can be neither renewed nor
// acquired. The leader must continue in failsafe mode and recover fully once space is freed.
func TestStoreFull(t *testing.T) {
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 2, BootstrapDCS: fastConfig + "\n    failsafe_mode: true",
		EtcdArgs: []string{"--heartbeat-interval=50", "--election-timeout=500", "--quota-backend-bytes=4194304"}})
	c.StartAll()
	leader := c.AwaitReady()
	rig.Eventually(t, 20*time.Second, "the failsafe list has both members", func() bool {
		k, err := c.Store.Get("failsafe")
		return err == nil && strings.Contains(k.Value, "pg1") && strings.Contains(k.Value, "pg2")
	})
	w := c.StartWriter()
	began := time.Now()
	etcd := c.Etcd()
	require.NoError(t, etcd.ExhaustQuota(16<<20))
	rig.Eventually(t, 20*time.Second, "failsafe mode is active", func() bool {
		_, body := leader.Get("/patroni")
		return body["failsafe_mode_is_active"] == true
	})
	rig.Eventually(t, time.Minute, "list and whatif show etcd's error", func() bool {
		list, _, _ := tool("", rig.ProgramPath("pgregent"), "list", "-c", leader.ConfigFile)
		whatIf, _, _ := tool("", rig.ProgramPath("pgregent"), "whatif", "-c", leader.ConfigFile, "--lost", leader.Name)
		return strings.Contains(list, "database space exceeded") && strings.Contains(unwrap(whatIf), "database space exceeded")
	})
	acked := w.AckedCount()
	rig.Eventually(t, 60*time.Second, "writes succeed for more than twice the ttl", func() bool {
		return time.Since(began) > 20*time.Second && w.AckedCount() > acked+100
	})
	require.Less(t, w.AwaitLongestOutage(began, 20*time.Second), delayedSwitchover)
	require.True(t, leader.IsPrimary())
	list, _, _ := tool("", rig.ProgramPath("pgregent"), "list", "-c", leader.ConfigFile)
	t.Log(list)
	require.Contains(t, list, "applications can write to "+leader.Name)

	require.NoError(t, etcd.RecoverQuota())
	rig.Eventually(t, 30*time.Second, "failsafe mode ends", func() bool {
		_, body := leader.Get("/patroni")
		return leader.IsPrimary() && body["failsafe_mode_is_active"] != true
	})
	c.AwaitHealthy(30 * time.Second)
	rig.Eventually(t, time.Minute, "the problem clears", func() bool {
		list, _, err := tool("", rig.ProgramPath("pgregent"), "list", "-c", leader.ConfigFile)
		return err == nil && !strings.Contains(list, "database space exceeded")
	})
	require.Less(t, w.AwaitLongestOutage(began, 20*time.Second), delayedSwitchover)
	require.Zero(t, w.LostWrites())
}
