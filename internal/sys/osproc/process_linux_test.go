package osproc

import (
	"context"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestSignalAndWait(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), "sleep", "60")
	require.NoError(t, cmd.Start())

	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	require.ErrorIs(t, SignalAndWait(ctx, cmd.Process.Pid, syscall.SIGCONT), context.DeadlineExceeded)

	require.NoError(t, SignalAndWait(t.Context(), cmd.Process.Pid, syscall.SIGTERM))
	require.True(t, ReadStat(cmd.Process.Pid).IsZombie())
	require.Error(t, cmd.Wait())
	require.ErrorIs(t, SignalAndWait(t.Context(), cmd.Process.Pid, syscall.SIGTERM), syscall.ESRCH)
}
