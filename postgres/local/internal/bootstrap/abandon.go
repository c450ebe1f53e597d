package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// AbandonCluster implements local.Server.AbandonCluster, which documents it.
func (b *Bootstrapper) AbandonCluster(ctx context.Context) (kept string, err error) {
	defer fsutil.WrapError(&err, "abandon cluster")
	if err := b.dir.CheckStopped(); err != nil {
		return "", err
	}
	kept = b.dir.Path + ".failed"
	if err := os.RemoveAll(kept); err != nil {
		return "", err
	}
	if fsutil.IsUnmovable(b.dir.Path) { // a new cluster is small enough to copy
		kept = filepath.Join(b.dir.StateDir, "failed")
		if err := os.RemoveAll(kept); err != nil {
			return "", err
		}
		if err := os.CopyFS(kept, os.DirFS(b.dir.Path)); err != nil {
			return "", err
		}
		err = fsutil.RemoveContent(b.dir.Path)
	} else {
		err = os.Rename(b.dir.Path, kept)
	}
	if err != nil {
		return "", err
	}
	b.log.WarnContext(ctx, "preserved the data directory of a failed bootstrap", "moved_to", kept)
	wal := filepath.Join(kept, "pg_wal")
	if target, err := os.Readlink(wal); err == nil {
		if err := preserveExternalWALDir(wal, target); err != nil {
			return kept, fmt.Errorf("move WAL directory: %w", err)
		}
	}
	// Forget the abandoned cluster, so that another one can be bootstrapped here.
	return kept, errors.Join(b.dir.RemoveMarker(datadir.SystemIDFile), atomicfile.Sync(filepath.Dir(kept)))
}

// preserveExternalWALDir renames the external WAL directory, creates an empty one in its place, and points link to the
// renamed one.
func preserveExternalWALDir(link, target string) error {
	aside := target + ".failed"
	if err := os.RemoveAll(aside); err != nil {
		return err
	}
	if err := os.Rename(target, aside); err != nil {
		return err
	}
	if err := os.Mkdir(target, 0o700); err != nil {
		return err
	}
	return errors.Join(os.Remove(link), os.Symlink(aside, link))
}
