package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// children returns the child PIDs of a process.
func children(t *testing.T, pid int) (all []int) {
	t.Helper()
	files, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	require.NoError(t, err)
	for _, f := range files {
		text, err := os.ReadFile(f)
		require.NoError(t, err)
		for _, child := range strings.Fields(string(text)) {
			n, err := strconv.Atoi(child)
			require.NoError(t, err)
			all = append(all, n)
		}
	}
	return all
}

// TestPrivilegedContainer runs the daemon as PID 1 of a container, without a separate init process. PostgreSQL must
// keep running when the daemon is killed, and must be shut down when the container stops, even while the cluster is
// paused.
func TestPrivilegedContainer(t *testing.T) {
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 1, BootstrapDCS: fastConfig})
	d := c.Nodes[0]
	d.Command = append([]string{"unshare", "--pid", "--fork", "--mount-proc", "--kill-child"}, d.Command...)
	began := time.Now()
	c.StartAll()
	first := children(t, d.Cmd.Process.Pid)[0]
	daemon := children(t, first)[0]

	guard := d.GuardPIDs()[0]
	require.NoError(t, syscall.Kill(guard, syscall.SIGKILL))
	// PostgreSQL runs for a moment after its guard is killed, so wait for a postmaster whose parent is a new guard.
	rig.Eventually(t, 20*time.Second, "a new guard starts PostgreSQL", func() bool {
		parent := rig.ParentPID(d.PostmasterPID())
		return parent != guard && slices.Contains(d.GuardPIDs(), parent)
	})
	rig.Eventually(t, 20*time.Second, "the member is the leader again", func() bool {
		return d.IsPrimary() && slices.Equal(children(t, first), []int{daemon}) // no zombie backends
	})

	postmaster := d.PostmasterPID()
	rig.Eventually(t, 20*time.Second, "the daemon has run long enough for its exit not to stop the container",
		func() bool { return time.Since(began) > 5*time.Second })
	w := c.StartWriter()
	killed := time.Now()
	require.NoError(t, syscall.Kill(daemon, syscall.SIGKILL))
	rig.Eventually(t, 10*time.Second, "the restarted daemon is the leader", func() bool {
		return d.IsPrimary() && !slices.Contains(children(t, first), daemon)
	})
	require.Less(t, w.AwaitLongestOutage(killed, 5*time.Second), 300*time.Millisecond)
	require.Equal(t, postmaster, d.PostmasterPID(), "PostgreSQL must not be restarted")

	run(t, "pause", "-c", d.ConfigFile, "--wait")
	require.NoError(t, syscall.Kill(first, syscall.SIGTERM))
	d.Wait(20 * time.Second)
	require.Zero(t, d.Cmd.ProcessState.ExitCode(), d.LogTail())
	out, err := exec.Command(filepath.Join(c.PGBinDir, "pg_controldata"), d.DataDir).Output()
	require.NoError(t, err)
	require.Regexp(t, `state: +shut down\n`, string(out))
}
