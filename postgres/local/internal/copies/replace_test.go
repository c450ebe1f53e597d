package copies

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestSwapEntriesResumes interrupts a swap at each of its renames.
func TestSwapEntriesResumes(t *testing.T) {
	names := []string{"base", "global", "pg_hba.conf", "pg_log", "pg_wal", "server.key"}
	for survived, isComplete := 0, false; !isComplete; survived++ {
		member, restored := t.TempDir(), t.TempDir()
		for _, name := range names {
			require.NoError(t, os.WriteFile(filepath.Join(member, name), []byte("member"), 0o600))
			require.NoError(t, os.WriteFile(filepath.Join(restored, name), []byte("copy"), 0o600))
		}
		func() {
			defer func() { isComplete = recover() == nil }()
			calls := 0
			require.NoError(t, swapEntries(member, restored, func(name string) bool {
				if calls++; calls > survived {
					panic("killed")
				}
				return holdsData(name)
			}))
		}()
		require.NoError(t, swapEntries(member, restored, holdsData))
		var origins []string
		for _, name := range names {
			content, err := os.ReadFile(filepath.Join(member, name))
			require.NoError(t, err)
			origins = append(origins, string(content))
		}
		require.Equal(t, []string{"copy", "copy", "member", "member", "copy", "member"}, origins, survived)
	}
}
