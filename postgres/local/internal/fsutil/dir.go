package fsutil

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
)

// LinkTarget returns the absolute target of a symbolic link, and false if path is not one.
func LinkTarget(path string) (string, bool) {
	target, err := os.Readlink(path)
	if err != nil {
		return "", false
	}
	return filepath.Clean(Resolve(filepath.Dir(path), target)), true
}

// IsSymlink reports whether path is a symbolic link.
func IsSymlink(path string) bool {
	_, ok := LinkTarget(path)
	return ok
}

// SymlinksIn returns the names of the symbolic links in dir.
func SymlinksIn(dir string) []string {
	entries, _ := os.ReadDir(dir)
	var names []string
	for _, e := range entries {
		if e.Type()&fs.ModeSymlink != 0 {
			names = append(names, e.Name())
		}
	}
	return names
}

// IsEmptyExcept reports whether dir is missing or holds nothing but lost+found and the ignored names.
func IsEmptyExcept(dir string, ignored ...string) bool {
	d, err := os.Open(dir)
	if err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	defer func() { _ = d.Close() }()
	names, _ := d.Readdirnames(len(ignored) + 2)
	return !slices.ContainsFunc(names, func(name string) bool {
		return name != "lost+found" && !slices.Contains(ignored, name)
	})
}

// MoveAndLink durably moves the content of dir to target, which may be on another file system, and replaces dir by a
// link to target.
func MoveAndLink(dir, target string) error {
	if err := os.CopyFS(target, os.DirFS(dir)); err != nil {
		return err
	}
	err := filepath.WalkDir(target, func(path string, e os.DirEntry, err error) error {
		if e != nil && e.Name() == "lost+found" {
			return filepath.SkipDir
		}
		if err != nil {
			return err
		}
		return atomicfile.Sync(path)
	})
	if err := errors.Join(err, os.Chmod(target, 0o700)); err != nil {
		return err
	}
	return errors.Join(os.RemoveAll(dir), os.Symlink(target, dir), atomicfile.Sync(filepath.Dir(dir)))
}

// NearestExistingDir returns dir or its nearest existing ancestor.
func NearestExistingDir(dir string) string {
	for !Exists(dir) && dir != "/" {
		dir = filepath.Dir(dir)
	}
	return dir
}

// TreeSize returns the total size of the readable files under dir.
func TreeSize(dir string) uint64 {
	var sum uint64
	_ = filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if err != nil {
			return nil // what cannot be read does not count
		}
		if info, err := e.Info(); err == nil && info.Mode().IsRegular() {
			sum += uint64(info.Size()) // no file has a negative size
		}
		return nil
	})
	return sum
}

// RemoveContent deletes everything in dir, but not dir itself.
func RemoveContent(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
	}
	return err
}

// GlobEscape escapes the glob metacharacters in path.
func GlobEscape(path string) string {
	return strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`).Replace(path)
}

// IsEmptyDir reports whether a directory is missing or empty.
func IsEmptyDir(path string) (bool, error) {
	entries, err := os.ReadDir(path)
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	}
	return err == nil && len(entries) == 0, err
}

// IsUnmovable reports whether dir exists and cannot be renamed.
func IsUnmovable(dir string) bool {
	return Exists(dir) && (IsMountPoint(dir) || !IsWritable(filepath.Dir(dir)))
}

// Resolve returns path if it is absolute, and otherwise its place in dir.
func Resolve(dir, path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(dir, path)
}
