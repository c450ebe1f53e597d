package atomicfile

import (
	"errors"
	"os"
	"path/filepath"
)

// The functions in this file are for a file with a single writer, and give it the mode 0600. Their temporary file has the
// fixed name of the file with the suffix ".tmp", so that crashes cannot leave more than one behind.

// ReplaceReservingSpace replaces a small file. The old file becomes the next temporary file, which reserves its space,
// so that later writes succeed even if the disk is full.
func ReplaceReservingSpace(name string, data []byte) error {
	temp := name + ".tmp"
	if err := OverwriteInPlace(temp, data); err != nil {
		return err
	}
	if Exchange(temp, name) != nil { // The file does not exist yet, or the file system cannot swap.
		if err := os.Rename(temp, name); err != nil {
			return err
		}
		_ = OverwriteInPlace(temp, data)
	}
	return Sync(filepath.Dir(name))
}

// ReplaceWithoutDirSync replaces a file without reserving space. It does not sync the directory, so a crash of the
// system can bring back the old contents unless the caller does.
func ReplaceWithoutDirSync(name string, data []byte) error {
	temp := name + ".tmp"
	if err := OverwriteInPlace(temp, data); err != nil {
		return errors.Join(err, os.Remove(temp))
	}
	return os.Rename(temp, name)
}

// OverwriteInPlace writes a file in place and syncs it, without freeing its blocks first. It is not atomic.
func OverwriteInPlace(name string, data []byte) error {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	return errors.Join(err, f.Truncate(int64(len(data))), f.Sync(), f.Close())
}
