package e2e

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestStoreLosesItsKeys restarts the DCS empty after an outage, during which the leader runs in failsafe mode. No
// member may bootstrap a new cluster while the leader may still serve: nothing diverges and no write is lost.
func TestStoreLosesItsKeys(t *testing.T) {
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 3, BootstrapDCS: fastConfig + "\n    failsafe_mode: true"})
	c.StartAll()
	c.AwaitReady()
	w := c.StartWriter()
	leader := c.AwaitLeader()
	c.Etcd().Wipe(0)
	rig.Eventually(t, 20*time.Second, "failsafe mode is active", func() bool {
		_, body := leader.Get("/patroni")
		return body["failsafe_mode_is_active"] == true
	})
	began := time.Now()
	c.Store.Restart(0)
	rig.Eventually(t, 60*time.Second, "the cluster's keys are restored", func() bool {
		_, err := c.Store.Get("lease")
		return err == nil
	})
	c.AwaitHealthy(60 * time.Second)
	t.Logf("write outage after the DCS lost its data: %v", w.AwaitLongestOutage(began, 60*time.Second))
	require.Zero(t, w.LostWrites())
	for _, d := range c.Nodes {
		diverged, err := filepath.Glob(filepath.Join(d.DataDir+".pgregent", "diverged", "*"))
		require.NoError(t, err)
		require.Empty(t, diverged, "two members wrote at the same time")
	}
}
