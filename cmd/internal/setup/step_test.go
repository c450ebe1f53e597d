package setup

import (
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestStepNeedsNoUsableTMPDIR(t *testing.T) {
	home := t.TempDir()
	t.Setenv("TMPDIR", filepath.Join(home, "missing"))
	dir, err := createTempDir(filepath.Join(home, "pg1", "data"))
	require.NoError(t, err)
	require.Equal(t, home, filepath.Dir(dir))
}

// A step that outlived a killed init would go on restoring into the directory that the next init empties.
func TestSwitchingAccountKeepsParentDeathSignal(t *testing.T) {
	cmd := &exec.Cmd{SysProcAttr: &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}}
	account{switches: true, uid: 7}.applyToCommand(cmd)
	require.Equal(t, syscall.SIGKILL, cmd.SysProcAttr.Pdeathsig)
	require.EqualValues(t, 7, cmd.SysProcAttr.Credential.Uid)
}
