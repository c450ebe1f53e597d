package clone

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// If a directory cannot be renamed, because it is a mount point or its parent is not writable, its contents are swapped
// instead. The new and old contents are kept in these subdirectories. Base backups and pgBackRest skip names that start with
// pgsql_tmp. pg_rewind skips them on its source, and deletes them on its target.
const (
	InnerStagingDir = "pgsql_tmp.pgregent-new"
	InnerOldDir     = "pgsql_tmp.pgregent-old"
	InnerCopiesDir  = "pgsql_tmp.pgregent-copies" // holds restored copies, which a swap leaves in place
	innerMovingDir  = "pgsql_tmp.pgregent-moving" // holds an external directory's old contents until all have been moved
)

// Marker texts for the two phases of swapping the data directory's contents.
const (
	markerMovingOut = "moving out"
	markerMovingIn  = "moving in"
)

// stagingAndOldPaths returns where the replacement for dir is staged and where the old contents are kept.
func stagingAndOldPaths(dir string) (fresh, old string) {
	if fsutil.IsUnmovable(dir) || fsutil.IsSymlink(dir) { // Renaming a link would move the directory off its file system.
		return filepath.Join(dir, InnerStagingDir), filepath.Join(dir, InnerOldDir)
	}
	return dir + ".new", dir + ".old"
}

// isStagingOrLostFound reports whether a directory entry is a staging directory or lost+found, which a swap leaves in place.
func isStagingOrLostFound(name string) bool {
	return slices.Contains([]string{InnerStagingDir, InnerOldDir, InnerCopiesDir, innerMovingDir, "lost+found"}, name)
}

// moveContents moves a directory's contents within one file system, except the staging directories and lost+found.
func moveContents(from, to string) error {
	entries, err := os.ReadDir(from)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if name := e.Name(); !isStagingOrLostFound(name) {
			err = errors.Join(err, os.Rename(filepath.Join(from, name), filepath.Join(to, name)))
		}
	}
	return errors.Join(err, atomicfile.Sync(to), atomicfile.Sync(from))
}

// overwriteContents replaces the contents of dir with those staged inside it. Unlike swapDataDirContents, it deletes the
// current contents and keeps those that were preserved earlier.
func overwriteContents(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if isStagingOrLostFound(e.Name()) {
			continue
		}
		if err := os.RemoveAll(filepath.Join(dir, e.Name())); err != nil {
			return err
		}
	}
	return installStagedContents(dir)
}

// installStagedContents moves the contents that were staged inside dir into place.
func installStagedContents(dir string) error {
	fresh := filepath.Join(dir, InnerStagingDir)
	if err := moveContents(fresh, dir); err != nil {
		return fmt.Errorf("install the new contents of %s: %w", dir, err)
	}
	return os.Remove(fresh)
}

// swapDataDirContents installs the copy that was staged inside the data directory.
func (cl *Cloner) swapDataDirContents() error {
	if err := cl.dir.WriteMarker(datadir.CloneMarker, markerMovingOut); err != nil {
		return err
	}
	old := cl.dir.Join(InnerOldDir)
	if err := errors.Join(os.RemoveAll(old), os.Mkdir(old, 0o700)); err != nil {
		return err
	}
	if err := moveContents(cl.dir.Path, old); err != nil {
		return fmt.Errorf("preserve the contents of %s: %w", cl.dir.Path, err)
	}
	if err := cl.dir.WriteMarker(datadir.CloneMarker, markerMovingIn); err != nil {
		return err
	}
	if err := installStagedContents(cl.dir.Path); err != nil {
		return err
	}
	cl.log.Info("replaced the contents of the data directory", "previous_copy", old)
	return nil
}

// recoverContentSwap recovers from an interrupted swapDataDirContents: it rolls back the first phase or completes the
// second. A name never exists in both places.
func (cl *Cloner) recoverContentSwap() error {
	text, _ := cl.dir.ReadMarker(datadir.CloneMarker)
	var err error
	switch text {
	case markerMovingOut:
		err = moveContents(cl.dir.Join(InnerOldDir), cl.dir.Path)
	case markerMovingIn:
		if fsutil.Exists(cl.dir.Join(InnerStagingDir)) {
			err = errors.Join(moveContents(cl.dir.Join(InnerStagingDir), cl.dir.Path), os.Remove(cl.dir.Join(InnerStagingDir)))
		}
	default:
		return nil
	}
	if err != nil {
		return fmt.Errorf("recover from an interrupted replacement of the contents of %s: %w", cl.dir.Path, err)
	}
	cl.log.Warn("recovered from an interrupted replacement of the data directory", "phase", text)
	return cl.dir.RemoveMarker(datadir.CloneMarker)
}

// isInnerStagingDir reports whether path is a staging directory inside the directory that it replaces.
func isInnerStagingDir(path string) bool { return strings.HasSuffix(path, "/"+InnerStagingDir) }
