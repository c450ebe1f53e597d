package lifecycle

import (
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/initrig"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestDemo runs the tour, which fails if it loses a write, and checks that it leaves nothing behind.
func TestDemo(t *testing.T) {
	tmp := initrig.New(t).RootDir
	cmd := exec.Command(rig.ProgramPath("pgregent"), "demo", "--bin-dir", postgrestest.BinDir(t, "15"))
	cmd.Env = append(os.Environ(), "TMPDIR="+tmp, "PATRONI_SCOPE=production")
	out, err := cmd.CombinedOutput()
	t.Logf("\n%s", out)
	require.NoError(t, err)
	require.Regexp(t, `machine lost +pg\d took over`, string(out))
	files, err := os.ReadDir(tmp)
	require.NoError(t, err)
	require.Empty(t, files)
	require.Empty(t, (&initrig.Member{Dir: tmp}).PIDs())
}
