//go:build linux

package pgbackrest

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/pgregent/pgregent/postgres/backup"
)

func (r *rig) wantBackups(want ...string) {
	r.Helper()
	dirs, _ := filepath.Glob(filepath.Join(r.at.URL, backupRoot, "2*"))
	for i, dir := range dirs {
		dirs[i] = filepath.Base(dir)
	}
	if listed := labelsOf(r.catalog().Backups); !slices.Equal(listed, want) || !slices.Equal(dirs, want) {
		r.Fatalf("the repository lists %v and has the directories %v, want %v", listed, dirs, want)
	}
}

func TestBackupWithOnlyTheCopyOfItsManifestIsKept(t *testing.T) {
	forEachVersion(t, func(t *testing.T, program string) {
		r := newRig(t, program, nil)
		r.startCluster()
		old := r.backup(true)
		r.primary.sql("CREATE TABLE t AS SELECT 1 AS n")
		last := r.backup(true)
		r.must(os.Remove(filepath.Join(r.at.URL, backupRoot, last.Label, manifestName)))
		if c := r.catalog(); c.Backups[0].Manifest != "" || c.Backups[1].Manifest != backup.ManifestCopyOnly || c.Space.Free == 0 {
			t.Errorf("the catalog is %+v", c)
		}

		for range 2 {
			ctx, cancel := context.WithCancel(r.ctx)
			_, err := r.repo.Backup(ctx, backup.Options{Full: true, Progress: func(int64, int64) { cancel() }})
			cancel()
			r.wantError("a backup that is canceled while it copies files", err, context.Canceled)
		}
		r.must(r.repo.Expire(r.ctx, nil))
		r.wantBackups(old.Label, last.Label)
		r.must(r.repo.Expire(r.ctx, []string{old.Label}))
		if got := r.recover(last.Label).sql("SELECT n FROM t"); got != "1" {
			t.Errorf("the restored table has %q", got)
		}

		next := r.backup(true)
		r.must(r.repo.Expire(r.ctx, nil))
		r.wantBackups(next.Label)
		if r.repo.Expire(r.ctx, []string{next.Label}) == nil {
			t.Error("Expire has removed the last backup")
		}

		r.must(os.RemoveAll(filepath.Join(r.at.URL, backupRoot, next.Label)))
		if got := r.catalog().Backups[0].Manifest; got != backup.ManifestMissing {
			t.Errorf("the manifest of a deleted backup is %q", got)
		}
		if damage, err := r.repo.Verify(r.ctx); err != nil || len(damage) != 1 {
			t.Errorf("Verify = %v, %v", damage, err)
		}
	})
}

func TestRemovalStaysInsideTheRepository(t *testing.T) {
	forEachVersion(t, func(t *testing.T, program string) {
		r := newRig(t, program, nil)
		r.startCluster()
		b := r.backup(true)
		outside := t.TempDir()
		canary := filepath.Join(outside, "canary")
		r.must(os.WriteFile(canary, nil, 0o600))
		link := filepath.Join(r.at.URL, backupRoot, "20200101-000000F")

		r.must(os.Symlink(outside, link))
		r.must(r.repo.Expire(r.ctx, nil))
		r.wantBackups(b.Label)

		r.must(os.Symlink(outside, link))
		if r.repo.remove(r.ctx, backupRoot+"/20200101-000000F/canary") == nil {
			t.Error("remove has followed a link out of the repository")
		}
		_, err := os.Stat(canary)
		r.must(err)
	})
}

func TestAttachAfterFilesWereDeleted(t *testing.T) {
	forEachVersion(t, func(t *testing.T, program string) {
		r := newRig(t, program, nil)
		r.startCluster()
		remove := func(pattern string) {
			paths, _ := filepath.Glob(filepath.Join(r.at.URL, pattern))
			for _, path := range paths {
				r.must(os.RemoveAll(path))
			}
		}
		r.must(r.repo.WriteFile(r.ctx, "manifest", nil))
		for _, pattern := range []string{"archive", "backup"} {
			r.backup(true)
			remove(pattern)
			_, err := r.repo.Catalog(r.ctx)
			r.wantError("Catalog without "+pattern, err, backup.ErrNotFound)
			r.must(r.repo.WriteFile(r.ctx, "manifest", nil))
			r.must(r.repo.Attach(r.ctx, r.systemID(), ""))
			r.wantBackups()
		}

		b := r.backup(true)
		remove(backupRoot + "/backup.info*")
		_, err := r.repo.Catalog(r.ctx)
		r.wantError("Catalog without backup.info", err, backup.ErrDamaged)
		r.wantError("Attach without backup.info", r.repo.Attach(r.ctx, r.systemID(), ""), backup.ErrDamaged)
		_, err = os.Stat(filepath.Join(r.at.URL, backupRoot, b.Label, manifestName))
		r.must(err)
	})
}
