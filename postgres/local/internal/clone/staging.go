package clone

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// stagingDir is the directory in which a new data directory is built.
type stagingDir struct {
	Path    string
	inPlace bool // path is the data directory itself, which cannot be renamed
}

// NewStagingDir creates the staging directory next to the data directory. If the parent is not writable or the data directory
// is a mount point, it uses the data directory itself if empty, or else a subdirectory.
func (cl *Cloner) NewStagingDir() (stagingDir, error) {
	path := cl.newStagingPath()
	err := os.MkdirAll(filepath.Dir(path), 0o700)
	if err == nil {
		err = os.Mkdir(path, 0o700)
	}
	if err == nil && !fsutil.IsMountPoint(cl.dir.Path) {
		return stagingDir{Path: path}, nil
	}
	_ = os.Remove(path) // it may not exist
	if !fsutil.Exists(cl.dir.Path) {
		return stagingDir{}, fmt.Errorf("cannot create %s because its parent directory is not writable: %w",
			cl.dir.Path, cmp.Or(err, errors.New("mount point")))
	}
	if empty, _ := fsutil.IsEmptyDir(cl.dir.Path); !empty {
		path := cl.dir.Join(InnerStagingDir)
		return stagingDir{Path: path}, errors.Join(os.RemoveAll(path), os.Mkdir(path, 0o700))
	}
	return stagingDir{Path: cl.dir.Path, inPlace: true}, os.Chmod(cl.dir.Path, 0o700)
}

// newStagingPath returns an unused path next to the data directory that leftoverStagingDirs recognizes.
func (cl *Cloner) newStagingPath() string { return cl.dir.Path + ".new-" + rand.Text()[:12] }

// Remove deletes the staged files.
func (w stagingDir) Remove() error {
	if w.inPlace {
		return fsutil.RemoveContent(w.Path)
	}
	return os.RemoveAll(w.Path)
}

// MoveInto renames the finished directory to the data directory, which must be empty or missing.
func (w stagingDir) MoveInto(dataDir string) error {
	if w.inPlace {
		return atomicfile.Sync(w.Path)
	}
	// The system call can replace an empty directory; os.Rename cannot.
	if err := syscall.Rename(w.Path, dataDir); err != nil {
		return errors.Join(fmt.Errorf("install the new data directory: %w", err), w.Remove())
	}
	return atomicfile.Sync(filepath.Dir(dataDir))
}

// RemoveStagingLeftovers deletes the staging directories and password files of an interrupted initdb or base backup
// (hazard D3). Their names are distinctive, so nothing else matches.
func (cl *Cloner) RemoveStagingLeftovers() error {
	cl.backgroundRemovals.Wait()
	cl.dir.RemoveStalePassFiles()
	return cl.removeAll(cl.leftoverStagingDirs())
}

func (cl *Cloner) leftoverStagingDirs() []string {
	left, _ := filepath.Glob(fsutil.GlobEscape(cl.dir.Path) + ".new-????????????")
	if fsutil.Exists(cl.dir.Join(InnerStagingDir)) {
		left = append(left, cl.dir.Join(InnerStagingDir))
	}
	return left
}

func (cl *Cloner) removeAll(left []string) (err error) {
	for _, path := range left {
		cl.log.Info("removing a leftover of an interrupted clone or initdb", "path", path)
		err = errors.Join(err, os.RemoveAll(path))
	}
	return err
}
