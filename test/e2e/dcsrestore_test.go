package e2e

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestDCSRestoredFromSnapshot restores etcd to a time before synchronous_mode was turned on. The mode stays on.
//
//make:ci
func TestDCSRestoredFromSnapshot(t *testing.T) {
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 2, BootstrapDCS: fastConfig + "\n    failsafe_mode: true"})
	c.StartAll()
	c.AwaitReady()
	restore := c.Etcd().Snapshot(0)

	value := func(key string) string {
		k, _ := c.Store.Get(key)
		return k.Value
	}
	var edited map[string]any
	require.NoError(t, json.Unmarshal([]byte(value("config")), &edited))
	edited["synchronous_mode"] = true
	config, err := json.Marshal(edited)
	require.NoError(t, err)
	require.NoError(t, c.Store.Put("config", string(config)))
	c.AwaitReady() // It now includes the synchronous standby.

	// The lease record dates the other keys, so a member has to know a record that is newer than the snapshot. The
	// second renewal shows that the leader has received the response to the first.
	for range 2 {
		record := value("lease")
		rig.Eventually(t, 60*time.Second, "the lease is renewed", func() bool {
			now := value("lease")
			return now != "" && now != record
		})
	}

	restore()
	rig.Eventually(t, 60*time.Second, "the configuration is written back", func() bool {
		return value("config") == string(config)
	})
	c.AwaitHealthy(60 * time.Second)
	rig.Eventually(t, 60*time.Second, "there is a synchronous standby again", func() bool { return hasSyncStandby(c) })
}
