package clone

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// If a directory cannot be renamed, because it is a mount point or its parent is not writable, its contents are swapped
// instead. The new and old contents are kept in these subdirectories. Base backups, pg_rewind and pgBackRest skip names
// that start with pgsql_tmp.
const (
	NewInside = "pgsql_tmp.pgregent-new"
	OldInside = "pgsql_tmp.pgregent-old"
)

// Marker texts for the two phases of swapping the data directory's contents.
const (
	movingOut = "moving out"
	movingIn  = "moving in"
)

// stagingPaths returns where the replacement for dir is staged and where the old contents are kept.
func stagingPaths(dir string) (fresh, old string) {
	if fsutil.IsUnmovable(dir) || fsutil.IsSymlink(dir) { // Renaming a link would move the directory off its file system.
		return filepath.Join(dir, NewInside), filepath.Join(dir, OldInside)
	}
	return dir + ".new", dir + ".old"
}

// isReservedName reports whether a directory entry is a staging directory or lost+found, which a swap leaves in place.
func isReservedName(name string) bool {
	return name == NewInside || name == OldInside || name == "lost+found"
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
	fresh, old := filepath.Join(dir, NewInside), filepath.Join(dir, OldInside)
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
	fresh := filepath.Join(dir, NewInside)
	if err := moveAll(fresh, dir); err != nil {
		return fmt.Errorf("install the new contents of %s: %w", dir, err)
	}
	return os.Remove(fresh)
}

// replaceContent installs the copy that was staged inside the data directory.
func (cl *Cloner) replaceContent() error {
	if err := cl.dir.Mark(datadir.MarkClone, movingOut); err != nil {
		return err
	}
	err := swapInside(cl.dir.Path, func() error { return cl.dir.Mark(datadir.MarkClone, movingIn) })
	if err == nil {
		cl.log.Info("replaced the contents of the data directory", "previous_copy", cl.dir.Join(OldInside))
	}
	return err
}

// recoverContentSwap recovers from an interrupted replaceContent: it rolls back the first phase or completes the second. A
// name never exists in both places.
func (cl *Cloner) recoverContentSwap() error {
	text, _ := cl.dir.Marked(datadir.MarkClone)
	var err error
	switch text {
	case movingOut:
		err = moveAll(cl.dir.Join(OldInside), cl.dir.Path)
	case movingIn:
		if fsutil.Exists(cl.dir.Join(NewInside)) {
			err = errors.Join(moveAll(cl.dir.Join(NewInside), cl.dir.Path), os.Remove(cl.dir.Join(NewInside)))
		}
	default:
		return nil
	}
	if err != nil {
		return fmt.Errorf("recover from an interrupted replacement of the contents of %s: %w", cl.dir.Path, err)
	}
	cl.log.Warn("recovered from an interrupted replacement of the data directory", "phase", text)
	return cl.dir.Unmark(datadir.MarkClone)
}

// isInside reports whether path is a staging directory inside the directory that it replaces.
func isInside(path string) bool { return strings.HasSuffix(path, "/"+NewInside) }
