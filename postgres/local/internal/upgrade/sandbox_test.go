package upgrade

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSandboxWithoutTemporaryDirectory(t *testing.T) {
	t.Setenv("TMPDIR", "/proc") // Not even root can create a directory there.
	s, err := new(Upgrader).newSandbox(oldClusterInfo{}, "/a path that is unsuitable for a socket")
	require.NoError(t, err)
	defer s.close()
	require.DirExists(t, s.dir)
}
