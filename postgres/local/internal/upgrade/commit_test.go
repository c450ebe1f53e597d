//go:build linux

package upgrade

import (
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/postgres/local/internal/component"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
	"github.com/pgregent/pgregent/postgres/local/internal/programs"
)

// writeFiles creates files whose content is tag.
func writeFiles(t *testing.T, dir, tag string, names ...string) {
	t.Helper()
	for _, name := range names {
		path := filepath.Join(dir, name)
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
		require.NoError(t, os.WriteFile(path, []byte(tag), 0o600))
	}
}

// linkedStandby returns the files of a standby in the phase linked, with a tablespace and a separate WAL directory.
func linkedStandby(t *testing.T) (l layout, root string) {
	t.Helper()
	root = t.TempDir()
	l = layoutOf(datadir.UpgradeRecord{DataDir: filepath.Join(root, "data"),
		UpgradeState: feature.UpgradeState{FromMajor: 15, ToMajor: 17}})
	writeFiles(t, l.data, "old", "PG_VERSION", "global/pg_control", "postgresql.conf", "conf.d/a.conf", "postmaster.opts")
	writeFiles(t, l.newDir(), "new", "PG_VERSION", "global/pg_control", "pg_wal/0001", "pg_wal/0002")
	writeFiles(t, root, "old", "wal/0001", "wal/archive_status/0001.ready", "space/PG_15_1/5/1")
	writeFiles(t, root, "new", "space/PG_17_1/5/1")
	require.NoError(t, os.Symlink("../wal", filepath.Join(l.data, "pg_wal")))
	for _, dir := range []string{l.data, l.newDir()} {
		require.NoError(t, os.Mkdir(filepath.Join(dir, "pg_tblspc"), 0o700))
		require.NoError(t, os.Symlink(filepath.Join(root, "space"), filepath.Join(dir, "pg_tblspc", "9")))
	}
	return l, root
}

func TestInstallResumesAfterEveryStep(t *testing.T) {
	for done := range len(installSteps()) + 1 {
		l, root := linkedStandby(t)
		for _, step := range installSteps()[:done] {
			require.NoError(t, step(l))
		}
		require.NoError(t, installNewCluster(l), "after %d steps", done)
		for name, want := range map[string]string{
			"data/global/pg_control": "new", "data/postgresql.conf": "old", "data/conf.d/a.conf": "old", "data/standby.signal": "",
			"data/pg_wal/0001": "new", "wal/0002": "new", "data/pg_tblspc/9/PG_17_1/5/1": "new",
			"data.pg15/global/pg_control.old": "old", "wal.pg15/0001": "old", "wal.pg15/archive_status/0001.ready": "old",
		} {
			content, err := os.ReadFile(filepath.Join(root, name))
			require.NoError(t, err, "after %d steps", done)
			require.Equal(t, want, string(content), "%s after %d steps", name, done)
		}
		require.NoFileExists(t, controlFile(l.old))
		require.NoDirExists(t, filepath.Join(root, "space", "PG_15_1"))
	}
}

// The children of pg_upgrade survive if it dies with the agent.
func TestRollBackStopsLeftoverProcesses(t *testing.T) {
	l, root := linkedStandby(t)
	log := slog.New(slog.DiscardHandler)
	dir := &datadir.Dir{Path: l.data, StateDir: filepath.Join(root, "state")}
	u := &Upgrader{Core: component.Core{Dir: dir, Programs: programs.New(log), Log: log}}
	record := datadir.UpgradeRecord{DataDir: l.data, UpgradeState: feature.UpgradeState{ID: "1", FromMajor: 15, ToMajor: 17}}
	require.NoError(t, u.enterPhase(record, feature.UpgradeLinking))
	require.NoError(t, moveAndDisableOldCluster(l))
	orphan := exec.CommandContext(t.Context(), "sleep", "600")
	orphan.Env = []string{u.processTagEnv()}
	require.NoError(t, orphan.Start())
	require.Eventually(t, func() bool { return len(pgproc.FindPIDsByEnv(u.processTagEnv())) == 1 }, time.Minute, time.Millisecond)

	require.NoError(t, u.RollBackUpgrade(t.Context()))
	require.Empty(t, pgproc.FindPIDsByEnv(u.processTagEnv()))
	require.Error(t, orphan.Wait())
	require.FileExists(t, controlFile(l.data))
	require.FileExists(t, filepath.Join(l.data, "standby.signal"))
	require.NoDirExists(t, filepath.Join(root, "space", "PG_17_1"))
	require.Zero(t, u.currentRecord().UpgradeState)
}
