package e2e

import (
	"net/http"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/cmd/e2e/rig"
)

// TestDaemonWaitsForDCS starts the daemon while the DCS is down, as after a power failure.
//
//make:ci
func TestDaemonWaitsForDCS(t *testing.T) {
	c := rig.New(t, rig.Options{PG: "15", Nodes: 1, DCS: fastConfig})
	node := c.Nodes[0]
	c.Store.Kill(0)
	startAndAwaitProblem := func() {
		node.Start()
		rig.Eventually(t, time.Minute, "the outage is reported", func() bool { return len(node.Problems()) == 1 })
	}

	startAndAwaitProblem()
	for path, want := range map[string]int{
		"/liveness":  http.StatusOK,
		"/readiness": http.StatusServiceUnavailable,
		"/health":    http.StatusServiceUnavailable,
		"/primary":   http.StatusServiceUnavailable,
		"/replica":   http.StatusServiceUnavailable,
	} {
		rig.Eventually(t, time.Minute, path, func() bool {
			code, _ := node.Get(path)
			return code == want
		})
	}
	node.Stop()
	require.Zero(t, node.Cmd.ProcessState.ExitCode(), node.Tail())

	startAndAwaitProblem()
	require.NoError(t, node.Cmd.Process.Signal(syscall.SIGHUP))
	c.Store.Restart(0)
	c.AwaitHealthy(2 * time.Minute)
	rig.Eventually(t, time.Minute, "the problem clears", func() bool { return len(node.Problems()) == 0 })
}
