package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// holdCheckpointer suspends the checkpointer as a debugger does, because the agent would undo a SIGSTOP. It returns a
// function that resumes it.
func holdCheckpointer(t *testing.T, node *rig.Node) (resume func()) {
	t.Helper()
	var pid int
	require.NoError(t, openSession(t, node, "").QueryRow(t.Context(),
		"SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'").Scan(&pid))
	release, result := make(chan struct{}), make(chan error)
	go func() {
		runtime.LockOSThread() // The tracer is a thread.
		defer runtime.UnlockOSThread()
		err := unix.PtraceSeize(pid)
		if err == nil {
			err = unix.PtraceInterrupt(pid)
		}
		var status unix.WaitStatus
		if err == nil {
			_, err = unix.Wait4(pid, &status, unix.WALL, nil)
		}
		result <- err
		<-release
		result <- unix.PtraceDetach(pid)
	}()
	err := <-result
	resume = sync.OnceFunc(func() { close(release); <-result })
	t.Cleanup(resume)
	require.NoError(t, err)
	return resume
}

// startPreparedCommand starts a command and waits until it shows a checkpoint as its progress. The returned function
// waits for its end.
func startPreparedCommand(t *testing.T, args ...string) (wait func() (output string, err error)) {
	t.Helper()
	file, err := os.Create(filepath.Join(t.TempDir(), "output"))
	require.NoError(t, err)
	defer file.Close()
	output := func() string { text, _ := os.ReadFile(file.Name()); return string(text) }
	cmd := exec.CommandContext(t.Context(), rig.ProgramPath("pgregent"), args...)
	cmd.Stdout, cmd.Stderr = file, file
	require.NoError(t, cmd.Start())
	rig.Eventually(t, time.Minute, "the command shows its progress", func() bool { return strings.Contains(output(), "checkpoint 1") })
	return func() (string, error) { err := cmd.Wait(); return output(), err }
}

// TestStalledCheckpoint requests a restart and a switchover while no checkpoint can complete. The primary keeps
// accepting writes and shows the progress. The restart is canceled, and the switchover succeeds after the checkpoint.
func TestStalledCheckpoint(t *testing.T) {
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 2, BootstrapDCS: fastConfig})
	c.StartAll()
	primary := c.AwaitReady()
	standby, file := c.OtherNodes(primary)[0], primary.ConfigFile
	postmaster := primary.PostmasterPID()
	w := c.StartWriter()
	resume := holdCheckpointer(t, primary)

	wait := startPreparedCommand(t, "restart", "-c", file, "demo", primary.Name, "--force")
	operator(t, "flush", "-c", file, "demo", primary.Name, "restart", "--force")
	output, _ := wait()
	require.Contains(t, output, "canceled")

	wait = startPreparedCommand(t, "switchover", "-c", file, "--candidate", standby.Name, "--force")
	for _, command := range []string{"list", "explain"} {
		rig.Eventually(t, time.Minute, command+" shows the progress", func() bool {
			output, _, _ := tool("", rig.ProgramPath("pgregent"), command, "-c", file)
			return strings.Contains(unwrap(output), "switchover to "+standby.Name+": checkpoint 1")
		})
	}
	acked := w.AckedCount()
	rig.Eventually(t, time.Minute, "writes continue", func() bool { return w.AckedCount() > acked })
	member, _ := c.State().Member(primary.Name)
	require.Equal(t, cluster.StateRunning, member.State)
	require.Equal(t, postmaster, primary.PostmasterPID())

	resumed := time.Now()
	resume()
	output, err := wait()
	require.NoError(t, err, output)
	rig.Eventually(t, time.Minute, "the candidate is the primary", standby.IsPrimary)
	t.Logf("outage %v\n%s", w.AwaitLongestOutage(resumed, time.Minute), output)
	require.Zero(t, w.LostWrites())
}
