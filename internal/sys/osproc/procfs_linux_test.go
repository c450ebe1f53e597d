package osproc

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestInspectChild(t *testing.T) {
	// The name of the program looks like the fields that follow it in /proc/PID/stat.
	dir := t.TempDir()
	program := filepath.Join(dir, "a) Z 1 (b")
	require.NoError(t, os.Symlink("/bin/sh", program))
	cmd := exec.Command(program, "-c", "read line")
	cmd.Args[0] = "sh"
	cmd.Dir = dir
	cmd.SysProcAttr = Attr{NewGroup: true}.SysProcAttr()
	stdin, err := cmd.StdinPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	pid := cmd.Process.Pid

	stat := ReadStat(pid)
	require.True(t, stat.IsLive())
	require.Equal(t, os.Getpid(), stat.Parent)
	require.Equal(t, pid, stat.Group)
	require.Contains(t, ReadTree().Descendants(os.Getpid()), pid)
	require.True(t, WorksIn(pid, dir))
	require.False(t, MayRunIn(pid, t.TempDir(), "a"))
	require.Equal(t, pid, InnerPID(pid))

	require.NoError(t, stdin.Close())
	require.Eventually(t, func() bool { return ReadStat(pid).IsZombie() }, 10*time.Second, time.Millisecond)
	require.NotContains(t, ReadTree().Descendants(os.Getpid()), pid)
	require.Error(t, cmd.Wait())
	require.Zero(t, ReadStat(pid))
}

func TestDescendants(t *testing.T) {
	tree := Tree{1: {2, 3}, 2: {4}, 5: {6}, 6: {5}}
	require.Equal(t, []int{2, 3, 4}, tree.Descendants(1))
	require.Equal(t, []int{2, 3, 4}, tree.Descendants(1, 2))
	require.Empty(t, tree.Descendants(3))
	require.Equal(t, []int{6, 5}, tree.Descendants(5), "a cycle must end the search")
}

func TestProcField(t *testing.T) {
	const content = "rchar: 1\nnonvoluntary_ctxt_switches:\t2\nvoluntary_ctxt_switches:\t3\n"
	require.Equal(t, "1", ProcField(content, "rchar"))
	require.Equal(t, "3", ProcField(content, "voluntary_ctxt_switches"))
	require.Empty(t, ProcField(content, "wchar"))
}
