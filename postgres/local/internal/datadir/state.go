package datadir

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// Names of the marker files in StateDir that indicate an unfinished operation.
const (
	RewindMarker = "rewinding"
	CloneMarker  = "cloning" // the data directory itself is being replaced or filled
	InitdbMarker = "initializing"
	// OutdatedMarker means that the data directory still has the version from before a major upgrade, and must be
	// cloned.
	OutdatedMarker = "outdated"
)

// WriteMarker durably writes a marker file before an operation whose interruption must be detectable.
func (d *Dir) WriteMarker(name, text string) error {
	if err := d.WriteStateFile(name, []byte(text+"\n")); err != nil {
		return fmt.Errorf("write marker file: %w", err)
	}
	return d.StateDisk.Do(func() error { return atomicfile.Sync(filepath.Dir(d.StateDir)) })
}

// WriteStateFile writes a file in StateDir.
func (d *Dir) WriteStateFile(name string, content []byte) error {
	return d.StateDisk.Do(func() error {
		if err := os.MkdirAll(d.StateDir, 0o700); err != nil {
			return fmt.Errorf("create state directory: %w", err)
		}
		d.recordStateFormat()
		_, err := atomicfile.WriteIfChanged(filepath.Join(d.StateDir, name), content, 0o600)
		return err
	})
}

// RemoveMarker durably removes a marker file. A missing one is not an error.
func (d *Dir) RemoveMarker(name string) error {
	return d.StateDisk.Do(func() error { return atomicfile.Remove(filepath.Join(d.StateDir, name)) })
}

// ReadMarker reads a marker file. An unreadable marker counts as found.
func (d *Dir) ReadMarker(name string) (text string, found bool) {
	data, err := fsutil.ReadHead(filepath.Join(d.StateDir, name), fsutil.SmallFileLimit)
	if err != nil {
		return "", !errors.Is(err, fs.ErrNotExist)
	}
	return strings.TrimSpace(string(data)), true
}

// CreateSecretFile creates a file in StateDir that only the owner can read. If remove is never called,
// RemoveStalePassFiles deletes it.
func (d *Dir) CreateSecretFile(content string) (path string, remove func(), err error) {
	name := "pgpass-" + rand.Text()
	path = filepath.Join(d.StateDir, name)
	return path, func() { _ = d.StateDisk.Do(func() error { return os.Remove(path) }) }, d.WriteStateFile(name, []byte(content))
}

// RemoveStalePassFiles deletes the temporary password files left by a killed agent.
func (d *Dir) RemoveStalePassFiles() {
	left, _ := filepath.Glob(filepath.Join(fsutil.GlobEscape(d.StateDir), "*pgpass-*"))
	for _, path := range left {
		_ = os.Remove(path) // the next call tries again
	}
}

// SystemIDFile is the file in StateDir that holds the system identifier of this member's current or last cluster.
const SystemIDFile = "system-id"

// SameFileSystemMarker exists in StateDir if the data directory was on the same file system when SystemIDFile was
// written. The data directory then cannot be unmounted while the file is visible.
const SameFileSystemMarker = "same-file-system"

// SaveSystemID records the member's system identifier, so that an unmounted data directory is not mistaken for that of a
// new member (hazard D2).
func (d *Dir) SaveSystemID() error {
	c, err := ReadControl(d.Path)
	if err != nil {
		return err
	}
	if err := d.WriteMarker(SystemIDFile, c.SystemID); err != nil {
		return err
	}
	if atomicfile.OnDifferentFileSystems(d.Path, d.StateDir) {
		return d.RemoveMarker(SameFileSystemMarker)
	}
	return d.WriteStateFile(SameFileSystemMarker, nil)
}
