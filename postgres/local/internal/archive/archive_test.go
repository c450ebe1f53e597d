//go:build linux

package archive

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/wal"
)

// TestInheritedWALFiles checks which files of earlier timelines must be archived.
func TestInheritedWALFiles(t *testing.T) {
	const mb = wal.LSN(1 << 20)
	history := wal.History{Tip: 4, Switches: []wal.Switch{{Timeline: 1, LSN: 40 * mb}, {Timeline: 2, LSN: 41 * mb},
		{Timeline: 3, LSN: 64 * mb}}}
	require.Equal(t, []string{"000000010000000000000000", "000000010000000000000001", "00000002.history",
		"00000003.history", "000000030000000000000002", "000000030000000000000003"}, inheritedWALFiles(history, 5*mb, 16<<20))
	require.Equal(t, []string{"000000030000000000000003"}, inheritedWALFiles(history, 48*mb, 16<<20))
	require.Empty(t, inheritedWALFiles(history, 64*mb, 16<<20))
	require.Empty(t, inheritedWALFiles(wal.History{Tip: 1}, 5*mb, 16<<20))
}

// TestIsAfterFork checks that nothing of an abandoned timeline is archived, because its number may be reused.
func TestIsAfterFork(t *testing.T) {
	fork := wal.Position{Timeline: 2, LSN: 40 << 20}
	for file, want := range map[string]bool{"00000002.history": false, "00000003.history": true,
		"000000020000000000000001": false, "000000020000000000000002": true, "000000030000000000000001": true,
		"000000020000000000000002.partial": true, "000000010000000000000001.partial": false,
		"000000020000000000000002.00000028.backup": false, "000000030000000000000001.00000028.backup": true,
		"anything else": false} {
		require.Equal(t, want, isAfterFork(file, fork, 16<<20), file)
	}
}
