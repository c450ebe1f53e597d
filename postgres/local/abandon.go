package local

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/op"
)

// AbandonCluster implements postgres.Bootstrapper. It moves the data of a failed bootstrap to DataDir + ".failed", or
// into StateDir if DataDir cannot be renamed, and returns the new path. An external WAL directory is renamed in the
// same way. Data from an earlier failed bootstrap is deleted.
//
// The server must be stopped. Use it only for a cluster whose PrepareCluster never finished.
func (s *Server) AbandonCluster(ctx context.Context) (kept string, err error) {
	defer op.Wrap(&err, "abandon cluster")
	if err := s.mustBeStopped(); err != nil {
		return "", err
	}
	kept = s.cfg.DataDir + ".failed"
	if err := os.RemoveAll(kept); err != nil {
		return "", err
	}
	if fsutil.IsUnmovable(s.cfg.DataDir) { // a new cluster is small enough to copy
		kept = filepath.Join(s.cfg.StateDir, "failed")
		if err := os.RemoveAll(kept); err != nil {
			return "", err
		}
		if err := os.CopyFS(kept, os.DirFS(s.cfg.DataDir)); err != nil {
			return "", err
		}
		err = fsutil.RemoveContent(s.cfg.DataDir)
	} else {
		err = os.Rename(s.cfg.DataDir, kept)
	}
	if err != nil {
		return "", err
	}
	s.log.WarnContext(ctx, "preserved the data directory of a failed bootstrap", "moved_to", kept)
	wal := filepath.Join(kept, "pg_wal")
	if target, err := os.Readlink(wal); err == nil {
		if err := moveWAL(wal, target); err != nil {
			return kept, fmt.Errorf("move WAL directory: %w", err)
		}
	}
	// Forget the abandoned cluster, so that another one can be bootstrapped here.
	return kept, errors.Join(s.unmark(systemIDFile), fsutil.Sync(filepath.Dir(kept)))
}

// moveWAL renames the external WAL directory, creates an empty one in its place, and points link to the renamed one.
func moveWAL(link, target string) error {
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
