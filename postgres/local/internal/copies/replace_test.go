package copies

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/postgres/local/internal/component"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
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

// PostgreSQL owns only its version directory in a tablespace location. The rest may belong to another cluster.
func TestInstallationKeepsOtherFilesInTablespaceLocation(t *testing.T) {
	root := t.TempDir()
	member := &datadir.Dir{Path: filepath.Join(root, "data"), StateDir: filepath.Join(root, "state")}
	location, walDir := filepath.Join(root, "tablespace"), filepath.Join(root, "wal")
	fill := func(dataDir, location, walDir, content string) {
		for _, dir := range []string{filepath.Join(dataDir, "pg_tblspc"), location, walDir} {
			require.NoError(t, os.MkdirAll(dir, 0o700))
		}
		require.NoError(t, os.Symlink(location, filepath.Join(dataDir, "pg_tblspc", "16384")))
		require.NoError(t, os.Symlink(walDir, filepath.Join(dataDir, "pg_wal")))
		require.NoError(t, os.WriteFile(filepath.Join(location, "PG_17_202406281"), []byte(content), 0o600))
		require.NoError(t, os.WriteFile(filepath.Join(walDir, "segment"), []byte(content), 0o600))
	}
	fill(member.Path, location, walDir, "member")
	require.NoError(t, os.WriteFile(filepath.Join(location, "PG_16_202307071"), []byte("other cluster"), 0o600))

	c := &Copier{Core: component.Core{Dir: member, Log: slog.New(slog.DiscardHandler)}, instances: map[string]*instance{}}
	c.CleanUpAfterCrashOnce()
	in := c.newInstance("r1")
	c.instances["r1"] = in
	require.NoError(t, createEmptyDir(in.dir))
	plan, err := in.createExternalDirs(member.Path)
	require.NoError(t, err)
	fill(in.dataDir(), plan.tablespaces[16384], plan.walDir, "copy")
	in.record.Recovery.Backup.Major = 17
	in.isComplete.Store(true)
	require.NoError(t, in.saveReplacement(feature.Replacement{ID: "r1", Phase: feature.ReplacementForked}))

	require.NoError(t, c.InstallReplacement(t.Context(), "r1"))
	require.NoError(t, c.RemoveReplacement(t.Context()))
	for name, want := range map[string]string{
		"pg_wal/segment":                  "copy",
		"pg_tblspc/16384/PG_17_202406281": "copy",
		"pg_tblspc/16384/PG_16_202307071": "other cluster",
	} {
		content, err := os.ReadFile(member.Join(name))
		require.NoError(t, err)
		require.Equal(t, want, string(content), name)
	}
}
