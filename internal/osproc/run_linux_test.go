package osproc

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

func TestRunKeepsOutputThatIsReadAfterWaitDelay(t *testing.T) {
	proceed := filepath.Join(t.TempDir(), "proceed")
	cmd := exec.Command("sh", "-c", `echo first; until [ -e "$0" ]; do sleep 0.01; done; echo last`, proceed)
	cmd.WaitDelay = time.Nanosecond
	pid := make(chan int, 1)
	var out bytes.Buffer
	cmd.Stdout = writerFunc(func(p []byte) (int, error) {
		if out.Len() == 0 { // The reader stalls until the process has exited and the delay has passed.
			require.NoError(t, os.WriteFile(proceed, nil, 0o600))
			for pid := <-pid; syscall.Kill(pid, 0) == nil; {
				time.Sleep(time.Millisecond)
			}
			time.Sleep(50 * time.Millisecond)
		}
		return out.Write(p)
	})
	require.NoError(t, Run(cmd, func() { pid <- cmd.Process.Pid }))
	require.Equal(t, "first\nlast\n", out.String())
}

func TestRunDoesNotWaitForChildThatKeepsOutputOpen(t *testing.T) {
	cmd := exec.Command("sh", "-c", "sleep 3600 & echo out; echo error >&2; exit 3")
	cmd.SysProcAttr = Attr{NewGroup: true}.SysProcAttr()
	cmd.WaitDelay = time.Millisecond
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	err := Run(cmd, func() {})
	require.NoError(t, Kill(-cmd.Process.Pid, syscall.SIGKILL))
	require.EqualError(t, err, "exit status 3")
	require.Equal(t, []string{"out\n", "error\n"}, []string{stdout.String(), stderr.String()})
}

func TestRunReportsFailureOfWriter(t *testing.T) {
	full := errors.New("disk full")
	for script, want := range map[string]string{"echo once": "disk full", "exec yes": "signal: broken pipe"} {
		cmd := exec.Command("sh", "-c", script)
		cmd.Stdout = writerFunc(func([]byte) (int, error) { return 0, full })
		require.EqualError(t, Run(cmd, func() {}), want)
	}
}
