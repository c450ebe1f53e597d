package local

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// If a directory cannot be renamed, because it is a mount point or its parent is not writable, its contents are swapped
// instead. The new and old contents are kept in these subdirectories. Base backups, pg_rewind and pgBackRest skip names
// that start with pgsql_tmp.
const (
	newInside = "pgsql_tmp.pgregent-new"
	oldInside = "pgsql_tmp.pgregent-old"
)

// Marker texts for the two phases of swapping the data directory's contents.
const (
	movingOut = "moving out"
	movingIn  = "moving in"
)

// stagingPaths returns where the replacement for dir is staged and where the old contents are kept.
func stagingPaths(dir string) (fresh, old string) {
	if fsutil.IsUnmovable(dir) || fsutil.IsSymlink(dir) { // Renaming a link would move the directory off its file system.
		return filepath.Join(dir, newInside), filepath.Join(dir, oldInside)
	}
	return dir + ".new", dir + ".old"
}

// isReservedName reports whether a directory entry is a staging directory or lost+found, which a swap leaves in place.
func isReservedName(name string) bool {
	return name == newInside || name == oldInside || name == "lost+found"
}

// moveAll moves a directory's contents within one file system, except the staging directories and lost+found.
func moveAll(from, to string) error {
	entries, err := os.ReadDir(from)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if name := e.Name(); !isReservedName(name) {
			err = errors.Join(err, os.Rename(filepath.Join(from, name), filepath.Join(to, name)))
		}
	}
	return errors.Join(err, fsutil.Sync(to), fsutil.Sync(from))
}

// swapInside replaces the contents of dir with those staged inside it. It calls between after moving the old ones out.
func swapInside(dir string, between func() error) error {
	fresh, old := filepath.Join(dir, newInside), filepath.Join(dir, oldInside)
	if err := errors.Join(os.RemoveAll(old), os.Mkdir(old, 0o700)); err != nil {
		return err
	}
	if err := moveAll(dir, old); err != nil {
		return fmt.Errorf("preserve the contents of %s: %w", dir, err)
	}
	if err := between(); err != nil {
		return err
	}
	if err := moveAll(fresh, dir); err != nil {
		return fmt.Errorf("install the new contents of %s: %w", dir, err)
	}
	return os.Remove(fresh)
}

// overwriteInside replaces the contents of dir with those staged inside it. Unlike swapInside, it deletes the current
// contents and keeps those that were preserved earlier.
func overwriteInside(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if isReservedName(e.Name()) {
			continue
		}
		if err := os.RemoveAll(filepath.Join(dir, e.Name())); err != nil {
			return err
		}
	}
	fresh := filepath.Join(dir, newInside)
	if err := moveAll(fresh, dir); err != nil {
		return fmt.Errorf("install the new contents of %s: %w", dir, err)
	}
	return os.Remove(fresh)
}

// replaceContent installs the copy that was staged inside the data directory.
func (s *Server) replaceContent() error {
	if err := s.mark(markClone, movingOut); err != nil {
		return err
	}
	err := swapInside(s.cfg.DataDir, func() error { return s.mark(markClone, movingIn) })
	if err == nil {
		s.log.Info("replaced the contents of the data directory", "previous_copy", s.data(oldInside))
	}
	return err
}

// recoverContentSwap recovers from an interrupted replaceContent: it rolls back the first phase or completes the second. A
// name never exists in both places.
func (s *Server) recoverContentSwap() error {
	text, _ := s.marked(markClone)
	var err error
	switch text {
	case movingOut:
		err = moveAll(s.data(oldInside), s.cfg.DataDir)
	case movingIn:
		if fsutil.Exists(s.data(newInside)) {
			err = errors.Join(moveAll(s.data(newInside), s.cfg.DataDir), os.Remove(s.data(newInside)))
		}
	default:
		return nil
	}
	if err != nil {
		return fmt.Errorf("recover from an interrupted replacement of the contents of %s: %w", s.cfg.DataDir, err)
	}
	s.log.Warn("recovered from an interrupted replacement of the data directory", "phase", text)
	return s.unmark(markClone)
}

// isInside reports whether path is a staging directory inside the directory that it replaces.
func isInside(path string) bool { return strings.HasSuffix(path, "/"+newInside) }
