package osproc

import (
	"bytes"
	"errors"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

func TestOutputIsKeptIfTheReaderStallsPastTheDeadline(t *testing.T) {
	var out bytes.Buffer
	stalled, resumed := make(chan struct{}), make(chan struct{})
	p, err := newOutputPipe(writerFunc(func(data []byte) (int, error) {
		if out.Len() == 0 {
			close(stalled)
			<-resumed
		}
		return out.Write(data)
	}))
	require.NoError(t, err)
	_, err = p.writeEnd.WriteString("first\n")
	require.NoError(t, err)
	<-stalled
	_, err = p.writeEnd.WriteString("last\n")
	require.NoError(t, err)

	deadline := time.Now().Add(-time.Second)
	require.NoError(t, p.readEnd.SetReadDeadline(deadline))
	close(resumed)
	require.NoError(t, p.finish(deadline))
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
