package programs

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBinDirCandidates(t *testing.T) {
	require.Equal(t, []string{"/opt/2015/pg17/bin", "/usr/lib/postgresql/17/bin", "/usr/pgsql-17/bin"},
		binDirCandidates("/opt/2015/pg15/bin", 15, 17))
	require.Equal(t, []string{"/usr/pgsql-17/bin", "/usr/lib/postgresql/17/bin"}, binDirCandidates("/usr/pgsql-15/bin", 15, 17))
	require.NotContains(t, binDirCandidates("/usr/bin", 15, 17), "/usr/bin")
}
