//go:build linux

package local

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/backup/pgbackrest"
	"github.com/pgregent/pgregent/postgres/wal"
)

// TestRestoreLostCluster checks that a lost cluster is recovered like a copy.
func TestRestoreLostCluster(t *testing.T) {
	a := newBackedUpRig(t, "15", nil)
	early, late := t.TempDir(), t.TempDir()
	a.run("CREATE DATABASE shop", "CREATE TABLESPACE early LOCATION '"+early+"'", "CREATE TABLE e TABLESPACE early AS SELECT 1 AS n")
	a.takeBackup()
	a.run("CREATE TABLESPACE late LOCATION '"+late+"'", "CREATE TABLE l TABLESPACE late AS SELECT 2 AS n")
	beforeDrop := a.now()
	a.run("DROP DATABASE shop")
	a.flush()
	recovery := a.flush()
	a.proc.Stop(syscall.SIGINT)

	restore := func(target backup.Target) (*rig, feature.RestoredCluster, error) {
		for _, dir := range []string{early, late} {
			a.must(os.RemoveAll(dir))
			a.must(os.Mkdir(dir, 0o700))
		}
		b := newRig(t, "15", nil)
		program := os.Getenv("PGREGENT_PGBACKREST")
		t.Setenv("PATH", filepath.Dir(program)+":"+os.Getenv("PATH"))
		tool, at := pgbackrest.New(pgbackrest.Config{Dir: t.TempDir(), DataDir: b.cfg.DataDir}), backup.Location{URL: a.repoDir}
		commands, err := tool.Install(t.Context(), at)
		b.must(err)
		repo, err := tool.Open(t.Context(), at)
		b.must(err)
		recovery.Target = target
		restored, err := b.RestoreLostCluster(t.Context(), feature.LostCluster{Method: commands.Clone, Repository: repo,
			Recovery: recovery, Timeline: 5, PromotionID: "restored"}, nil)
		return b, restored, err
	}
	for databases, target := range map[string]backup.Target{"1": {Time: beforeDrop}, "0": {}} {
		b, restored, err := restore(target)
		b.must(err)
		require.Equal(t, target.Time.IsZero(), restored.LastCommitAt.After(beforeDrop))
		history := b.Observe(t.Context()).Control.TimelineHistory
		require.Equal(t, restored.Fork, history.BranchPoint(5))
		require.Equal(t, "restored", history.Switches[0].PromotionID)
		require.Equal(t, target.Time.IsZero(), history.Restored == 0)
		b.start(postgres.RolePrimary, b.settings(), postgres.Upstream{})
		require.Equal(t, databases, b.sql("SELECT count(*) FROM pg_database WHERE datname = 'shop' AND datconnlimit <> -2"))
		require.Equal(t, "3", b.sql("SELECT e.n + l.n FROM public.e, public.l"))
		b.proc.Stop(syscall.SIGINT)
	}

	segment := wal.Timeline(1).SegmentName(recovery.ArchiveEnd-2*copiesSegmentSize, copiesSegmentSize)
	files, _ := filepath.Glob(filepath.Join(a.repoDir, "archive", "pgregent", "*", "*", segment+"-*"))
	a.must(os.Chmod(files[0], 0))
	b, _, err := restore(backup.Target{})
	require.ErrorContains(t, err, segment)
	require.Equal(t, postgres.DataEmpty, b.Observe(t.Context()).Data)
}
