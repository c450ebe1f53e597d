package fence

import (
	"io"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"
)

// When the guard's socket closes, the agent asks once whether the guard is alive, and kills PostgreSQL only if it is not.
func TestProcessIsDeadOnceItsDescriptorsClose(t *testing.T) {
	for range 200 {
		cmd := exec.CommandContext(t.Context(), "sleep", "60")
		output, err := cmd.StdoutPipe()
		require.NoError(t, err)
		require.NoError(t, cmd.Start())
		require.True(t, Alive(cmd.Process.Pid))
		require.NoError(t, cmd.Process.Kill())
		_, _ = io.ReadAll(output)
		isAlive := Alive(cmd.Process.Pid)
		_ = cmd.Wait()
		require.False(t, isAlive)
	}
}
