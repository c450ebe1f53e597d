package pgproc

import (
	"io"
	"os/exec"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestIOAdvancesOnlyWithWrites(t *testing.T) {
	copier := exec.CommandContext(t.Context(), "dd", "bs=1") // Unlike cat, it never uses splice.
	in, err := copier.StdinPipe()
	require.NoError(t, err)
	out, err := copier.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, copier.Start())
	defer func() { _ = copier.Process.Kill(); _ = copier.Wait() }()
	child := Child{PID: copier.Process.Pid}
	before := child.SampleIO()

	_, err = in.Write([]byte{0})
	require.NoError(t, err)
	_, err = io.ReadFull(out, make([]byte, 1))
	require.NoError(t, err)
	require.NoError(t, copier.Process.Signal(syscall.SIGSTOP))
	_, err = syscall.Wait4(child.PID, nil, syscall.WUNTRACED, nil)
	require.NoError(t, err)
	stopped := child.SampleIO()
	require.NotEmpty(t, stopped.sleeps)
	require.True(t, stopped.AdvancedSince(before))
	require.False(t, child.SampleIO().AdvancedSince(stopped))
}

func TestIOAdvancesDuringALongFsync(t *testing.T) {
	waiting := IOSample{written: "8192", sleeps: "7", diskWait: true}
	require.True(t, IOSample{written: "8192", sleeps: "9", diskWait: true}.AdvancedSince(waiting))
	require.False(t, waiting.AdvancedSince(waiting), "hung storage")
	require.False(t, IOSample{written: "8192", sleeps: "9"}.AdvancedSince(waiting), "polling for another process")
}
