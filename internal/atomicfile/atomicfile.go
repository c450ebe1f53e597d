// Package atomicfile replaces files so that a reader, or the system after a crash, sees either the old or the new
// contents.
package atomicfile

import (
	"errors"
	"os"
	"path/filepath"
)

// Write creates or replaces the file name, which belongs to the caller. The file is durable when Write returns.
func Write(name string, data []byte, mode os.FileMode) error {
	return WriteOwned(name, data, mode, -1, -1)
}

// WriteOwned is like Write but also sets the file's owner and group. An ID of -1 keeps the default.
func WriteOwned(name string, data []byte, mode os.FileMode, uid, gid int) error {
	f, err := os.CreateTemp(filepath.Dir(name), "."+filepath.Base(name)+".*.tmp")
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	if err = errors.Join(err, f.Chown(uid, gid), f.Chmod(mode), f.Sync(), f.Close()); err == nil {
		err = os.Rename(f.Name(), name)
	}
	if err != nil {
		_ = os.Remove(f.Name())
		return err
	}
	dir, err := os.Open(filepath.Dir(name))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// IsTemporary reports whether name is that of a temporary file, which an interrupted Write leaves behind.
func IsTemporary(name string) bool {
	matched, _ := filepath.Match(".*.*.tmp", filepath.Base(name))
	return matched
}
