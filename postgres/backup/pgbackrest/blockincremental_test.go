//go:build linux

package pgbackrest

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/postgres/backup"
)

func TestBlockIncremental(t *testing.T) {
	newest := os.Getenv("PGREGENT_PGBACKREST")
	if newest == "" {
		pgtest.SkipOrFail(t, "pgBackRest not found: run .ci/deps all")
	}
	r := newRig(t, newest, nil)
	r.startCluster()
	r.archive("CREATE TABLE t WITH (autovacuum_enabled = off) AS SELECT n, md5(n::text) AS v FROM generate_series(1, 200000) AS n")
	r.primary.sql("VACUUM t")
	full, err := r.repo.Backup(r.ctx, backup.Options{Full: true, BlockIncremental: true})
	r.must(err)
	r.archive("UPDATE t SET v = 'new' WHERE n <= 1000")
	diff, err := r.repo.Backup(r.ctx, backup.Options{BlockIncremental: true})
	r.must(err)
	require.True(t, full.BlockIncremental && diff.BlockIncremental)
	require.Less(t, 10*diff.StoredSize, full.StoredSize)
	restored := r.recover(diff.Label)
	require.Equal(t, "1000", restored.sql("SELECT count(*) FROM t WHERE v = 'new'"))
	restored.stop()

	damaged := func(repo *repository) (labels []string) {
		damage, err := repo.Verify(r.ctx)
		r.must(err)
		for _, d := range damage {
			labels = append(labels, d.Label)
		}
		return labels
	}
	require.Empty(t, damaged(r.repo))

	t.Log("The system's pgBackRest neither misjudges nor restores these backups, if it is too old.")
	cfg := r.tool.cfg
	cfg.Program = "pgbackrest"
	opened, err := New(cfg).Open(r.ctx, r.at)
	r.must(err)
	system := opened.(*repository)
	require.Empty(t, damaged(system))
	err = system.Restore(r.ctx, backup.RestoreOptions{Label: diff.Label, DataDir: filepath.Join(t.TempDir(), "data")})
	require.Equal(t, system.CheckBlockIncremental(), err)

	t.Log("A damaged base makes the dependent backup damaged too.")
	r.damage("backup/"+stanza+"/"+full.Label+"/pg_data/base", filepath.Base(r.primary.sql("SELECT pg_relation_filepath('t')")))
	require.Equal(t, []string{full.Label, diff.Label}, damaged(r.repo))

	t.Log("The system's pgBackRest replaces and expires them.")
	plain, err := system.Backup(r.ctx, backup.Options{Full: true})
	r.must(err)
	require.False(t, plain.BlockIncremental)
	r.must(system.Expire(r.ctx, []string{full.Label, diff.Label}))
	require.Equal(t, []string{plain.Label}, labelsOf(r.catalog().Backups))
}
