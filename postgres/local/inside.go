package local

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// A folder that cannot change places with another one, because it is a mount point or its parent belongs to somebody
// else, is replaced by its content: the new one is built within it, and the old one kept there. Base backups, pg_rewind
// and pgBackRest pass over names that begin like these.
const (
	newInside = "pgsql_tmp.pgregent-new"
	oldInside = "pgsql_tmp.pgregent-old"
)

// The markers of a data directory whose content changes places: what was there goes aside, then the new content comes.
const (
	movingOut = "moving out"
	movingIn  = "moving in"
)

// fixed reports whether a folder is there and cannot be renamed.
func fixed(dir string) bool {
	return exists(dir) && (isMountPoint(dir) || !writable(filepath.Dir(dir)))
}

// writable reports whether this process may make files in a folder.
func writable(dir string) bool { return syscall.Access(dir, 0x2|0x1) == nil }

// besides is where a new folder in the place of dir is built, and where the old one is kept.
func besides(dir string) (fresh, old string) {
	if fixed(dir) || isSymlink(dir) { // Renaming a link would move the directory off its file system.
		return filepath.Join(dir, newInside), filepath.Join(dir, oldInside)
	}
	return dir + ".new", dir + ".old"
}

// moveAll moves the content of a folder into another one of the same file system, but for what is no part of it.
func moveAll(from, to string) error {
	entries, err := os.ReadDir(from)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if name := e.Name(); name != newInside && name != oldInside && name != "lost+found" {
			err = errors.Join(err, os.Rename(filepath.Join(from, name), filepath.Join(to, name)))
		}
	}
	return errors.Join(err, syncDir(to), syncDir(from))
}

// swapInside makes the folder built within dir its content.
func swapInside(dir string, between func() error) error {
	fresh, old := filepath.Join(dir, newInside), filepath.Join(dir, oldInside)
	if err := errors.Join(os.RemoveAll(old), os.Mkdir(old, 0o700)); err != nil {
		return err
	}
	if err := moveAll(dir, old); err != nil {
		return fmt.Errorf("move the content of %s aside: %w", dir, err)
	}
	if err := between(); err != nil {
		return err
	}
	if err := moveAll(fresh, dir); err != nil {
		return fmt.Errorf("put the new content of %s into place: %w", dir, err)
	}
	return os.Remove(fresh)
}

// replaceContent puts the copy that was built within the data directory into place.
func (s *Server) replaceContent() error {
	if err := s.mark(markClone, movingOut); err != nil {
		return err
	}
	err := swapInside(s.cfg.DataDir, func() error { return s.mark(markClone, movingIn) })
	if err == nil {
		s.log.Info("the content of the data directory was replaced", "earlier", s.data(oldInside))
	}
	return err
}

// settleContent ends what an interrupted replaceContent left half-way: the old content comes back, or the rest of the
// new one follows. No name is ever in both places.
func (s *Server) settleContent() error {
	text, _ := s.marked(markClone)
	var err error
	switch text {
	case movingOut:
		err = moveAll(s.data(oldInside), s.cfg.DataDir)
	case movingIn:
		if exists(s.data(newInside)) {
			err = errors.Join(moveAll(s.data(newInside), s.cfg.DataDir), os.Remove(s.data(newInside)))
		}
	default:
		return nil
	}
	if err != nil {
		return fmt.Errorf("the content of %s is half-way between an old and a new copy: %w", s.cfg.DataDir, err)
	}
	s.log.Warn("a change of the data directory's content that was interrupted is settled", "while", text)
	return s.unmark(markClone)
}

// isInside reports whether a path is one that besides gave for a folder that cannot be renamed.
func isInside(path string) bool { return strings.HasSuffix(path, "/"+newInside) }
