package osproc

import (
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRestoreName(t *testing.T) {
	const name = "renamed"
	if os.Args[0] != name {
		cmd := exec.Command("/proc/self/exe", "-test.run=^"+t.Name()+"$")
		cmd.Args[0] = name
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", out)
		return
	}
	RestoreName()
	comm, err := os.ReadFile("/proc/self/comm")
	require.NoError(t, err)
	require.Equal(t, name+"\n", string(comm))
}
