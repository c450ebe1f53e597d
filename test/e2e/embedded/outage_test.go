package embedded

import (
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestAgentRestartsDuringOutage restarts both agents in turn while the leader depends on its only standby's grants.
func TestAgentRestartsDuringOutage(t *testing.T) {
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 2, Witness: true, StoreType: rig.EmbeddedStore,
		BootstrapDCS: "\n    ttl: 15\n    loop_wait: 2\n    retry_timeout: 3\n    failsafe_mode: true"})
	c.StartAll()
	leader := c.AwaitReady()
	postmaster := leader.PostmasterPID()
	rig.FreezeAll(c.Store)
	defer rig.ThawAll(c.Store)
	onGrants := func() bool { return leader.Reason() == policy.ReasonFailsafe }
	for _, n := range []*rig.Node{leader, c.OtherNodes(leader)[0]} {
		rig.Eventually(t, timeout, "the leader runs on grants", onGrants)
		require.NoError(t, n.Cmd.Process.Signal(syscall.SIGUSR2))
		n.Wait(timeout)
		n.Start()
	}
	rig.Sleep(t.Context(), 15*time.Second) // The grants of the previous agents expire in this time.
	rig.Eventually(t, timeout, "the leader runs on grants", onGrants)
	require.True(t, leader.IsPrimary())
	require.Equal(t, postmaster, leader.PostmasterPID())
}
