package e2e

import (
	"fmt"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestSlowBootstrapMethod checks that the agent leaves alone the servers that run while a backup is restored: a primary
// that the method starts, and the isolated server that recovers the backup.
func TestSlowBootstrapMethod(t *testing.T) {
	const wait = time.Minute
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 1, BootstrapDCS: fastConfig})
	node, scripts := c.Nodes[0], newScriptDir(t)
	scripts.write("hold.sh", fmt.Sprintf(`test -e %[1]s/$1 && exit
echo pg1 $1 >>%[1]s/log
until test -e %[1]s/$1; do sleep 0.1; done`, scripts.path))
	scripts.write("method.sh", fmt.Sprintf(`set -e
%[1]s/initdb --no-sync -A trust -U postgres %[2]s
%[1]s/pg_ctl start -D %[2]s -l /dev/null -o '-p %[3]d -k %[4]s'
%[4]s/hold.sh method
%[1]s/pg_ctl stop -D %[2]s`, c.PGBinDir, node.DataDir, node.PGPort, scripts.path))
	node.ReplaceInConfig("  initdb:", fmt.Sprintf(`  method: slow
  slow:
    command: %[1]s/method.sh
    recovery_conf: {recovery_end_command: %[1]s/hold.sh recovery}
  initdb:`, scripts.path))
	node.Start()

	for _, step := range []string{"method", "recovery"} {
		rig.Eventually(t, wait, "the bootstrap reaches the step "+step, func() bool {
			return slices.Contains(scripts.log("pg1"), step)
		})
		before := cycles(t, node)
		rig.Eventually(t, wait, "the agent has observed the server", func() bool { return cycles(t, node) >= before+3 })
		scripts.set(step, true)
	}
	rig.Eventually(t, wait, "the member is the leader", node.IsPrimary)
	log, err := os.ReadFile(node.LogPath())
	require.NoError(t, err)
	require.NotContains(t, string(log), "adopted postmaster")
	require.NotContains(t, string(log), "task canceled")
}

// cycles returns the number of HA cycles that the node has run.
func cycles(t *testing.T, node *rig.Node) int {
	code, body := node.GetRaw("/metrics")
	require.Equal(t, http.StatusOK, code)
	match := regexp.MustCompile(`(?m)^pgregent_loop_cycles_total\S* (\d+)$`).FindSubmatch(body)
	require.NotNil(t, match, "%s", body)
	n, err := strconv.Atoi(string(match[1]))
	require.NoError(t, err)
	return n
}
