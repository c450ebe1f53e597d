// Package datadir reads and writes the files of a data directory: pg_control, signal files, links and the names of WAL
// segments. It also keeps the markers of unfinished operations in the state directory. It runs no programs and opens
// no connections.
package datadir

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/internal/sys/diskwait"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// Dir locates a data directory and the directories that belong to it. All paths are absolute. A Dir is safe
// for concurrent use.
type Dir struct {
	Path           string // the data directory
	StateDir       string // pgregent's own files, outside Path
	ConfigDir      string // the directory of postgresql.conf; often Path
	ConfigBaseName string // the name of postgresql.conf without ".conf"

	// StateDisk bounds the wait for writes to StateDir, so that the server can be configured and stopped while they hang.
	StateDisk diskwait.SerialWriter
}

// State returns the state of the data directory, the reason if it is unusable, and its pg_control.
func (d *Dir) State() (postgres.DataState, string, Control) {
	if err := d.CheckNotUpgrading(); err != nil {
		return postgres.DataUnknown, err.Error(), Control{}
	}
	if fsutil.Exists(filepath.Join(d.StateDir, OutdatedMarker)) {
		return postgres.DataInterrupted, "the cluster was upgraded without this data directory, which must be reinitialized", Control{}
	}
	state, problem, control := d.stateIgnoringUpgrade()
	if state != postgres.DataReady { // an upgrade may have moved the directory away meanwhile
		if err := d.CheckNotUpgrading(); err != nil {
			return postgres.DataUnknown, err.Error(), Control{}
		}
	}
	return state, problem, control
}

// stateIgnoringUpgrade is State without regard to a major upgrade.
func (d *Dir) stateIgnoringUpgrade() (postgres.DataState, string, Control) {
	for name, what := range map[string]string{
		RewindMarker: "pg_rewind was interrupted; the data directory must be reinitialized",
		CloneMarker:  "a base backup was interrupted; the data directory must be reinitialized",
		InitdbMarker: "initdb was interrupted and must be run again",
	} {
		// A data directory in the state DataInterrupted is replaced by a clone, so report that state only if the marker
		// file certainly exists. Lstat works even when the process is out of file descriptors.
		switch _, err := os.Lstat(filepath.Join(d.StateDir, name)); {
		case err == nil:
			c, _ := ReadFullControl(d.Path)
			// The interrupted pg_rewind or pg_basebackup may have written backup_label. That must not be mistaken for a
			// backup that an operator has restored.
			c.Restore = postgres.PendingRestore{}
			return postgres.DataInterrupted, what, c
		case !errors.Is(err, fs.ErrNotExist):
			return postgres.DataUnknown, fmt.Sprintf("the state directory cannot be read: %v", err), Control{}
		}
	}
	c, err := ReadFullControl(d.Path)
	if err == nil {
		return postgres.DataReady, "", c
	}
	empty, unread := fsutil.IsEmptyDir(d.Path)
	var pathErr *fs.PathError
	switch {
	case unread == nil && empty:
		return postgres.DataEmpty, "", Control{}
	case unread == nil && (errors.Is(err, fs.ErrNotExist) || errors.Is(err, errNotACluster)):
		return postgres.DataInvalid, fmt.Sprintf(
			"%s is not empty and is not a valid PostgreSQL data directory: %v", d.Path, err), Control{}
	case unread != nil || errors.As(err, &pathErr):
		why := cmp.Or(unread, err)
		return postgres.DataUnknown, fmt.Sprintf("the data directory cannot be read: %v", why), Control{}
	}
	return postgres.DataInvalid, err.Error(), Control{}
}

// errNotACluster reports that PG_VERSION is invalid.
var errNotACluster = errors.New("not a PostgreSQL data directory")

// ReadFullControl reads pg_control and the other files that make up postgres.Control.
func ReadFullControl(dir string) (Control, error) {
	major, err := ReadMajor(dir)
	if err != nil {
		return Control{}, err
	}
	c, err := ReadControl(dir)
	if err != nil {
		return Control{}, err
	}
	c.CatalogMajor = major
	c.SignalStandby = fsutil.Exists(filepath.Join(dir, "standby.signal"))
	c.SignalRecovery = fsutil.Exists(filepath.Join(dir, "recovery.signal"))
	c.BackupLabel = fsutil.Exists(filepath.Join(dir, "backup_label"))
	c.Restore = describePendingRestore(dir, c)
	if c.BackupLabel && (c.Restore.Prepared || c.Checkpoint.LSN == noCheckpoint) {
		applyBackupLabel(dir, &c)
	}
	tip := max(c.Checkpoint.Timeline, c.MinRecovery.Timeline)
	if h, err := ReadTimelineHistory(dir, tip); err == nil {
		c.TimelineHistory = h
	}
	c.ReceivedHistory, c.LaterTimelines = readLaterTimelines(dir, tip, c.SegmentSize)
	return c, nil
}

// FileMode returns the mode for new files: group-readable if the data directory is (initdb --allow-group-access), and
// private otherwise.
func (d *Dir) FileMode() fs.FileMode {
	if info, err := os.Stat(d.Path); err == nil && info.Mode().Perm()&0o040 != 0 {
		return 0o640
	}
	return 0o600
}

// Join returns a path in the data directory.
func (d *Dir) Join(elem ...string) string {
	return filepath.Join(append([]string{d.Path}, elem...)...)
}

// SetStandbySignal durably creates or removes standby.signal, and always removes recovery.signal. It preserves the content of
// an existing standby.signal; see PendingRecovery.
func (d *Dir) SetStandbySignal(standby bool) error {
	if err := atomicfile.Remove(d.Join("recovery.signal")); err != nil {
		return err
	}
	if !standby {
		return atomicfile.Remove(d.Join("standby.signal"))
	}
	if fsutil.Exists(d.Join("standby.signal")) {
		return atomicfile.Sync(d.Path)
	}
	return WriteStandbySignal(d.Path, "")
}

// The range of supported PostgreSQL major versions.
const (
	MinMajor = 14
	MaxMajor = 19
)

// SetStartable durably allows or prevents every start of PostgreSQL, in the only file that pg_rewind neither replaces nor removes.
// PostgreSQL rejects a PG_VERSION that begins with a zero byte. A shell drops that byte, so a restore_command can still use the file.
func (d *Dir) SetStartable(startable bool) error {
	version, err := os.ReadFile(d.Join("PG_VERSION"))
	if err != nil {
		return err
	}
	if version = bytes.TrimLeft(version, "\x00"); !startable {
		version = append([]byte{0}, version...)
	}
	_, err = atomicfile.WriteIfChanged(d.Join("PG_VERSION"), version, d.FileMode())
	return err
}

// ReadMajor reads PG_VERSION.
func ReadMajor(dir string) (int, error) {
	data, err := fsutil.ReadHead(filepath.Join(dir, "PG_VERSION"), fsutil.SmallFileLimit)
	if err != nil {
		return 0, err
	}
	major, err := strconv.Atoi(strings.TrimSpace(strings.TrimPrefix(string(data), "\x00"))) // See SetStartable.
	if err != nil {
		return 0, fmt.Errorf("%w: PG_VERSION in %s contains no version number: %w", errNotACluster, dir, err)
	}
	return major, nil
}

// WriteStandbySignal writes standby.signal in dir. content is CopiedSignalContent, an encoded PendingRecovery, or empty.
func WriteStandbySignal(dir, content string) error {
	info, err := os.Stat(filepath.Join(dir, "PG_VERSION"))
	if err != nil {
		return err
	}
	_, err = atomicfile.WriteIfChanged(filepath.Join(dir, "standby.signal"), []byte(content), info.Mode().Perm())
	return err
}

// RestrictPermissions corrects the mode of a data directory that PostgreSQL would reject as too permissive. Scripts,
// configuration management and Kubernetes (fsGroup) all change it.
func RestrictPermissions(dir string) error {
	info, err := os.Stat(dir)
	if err == nil && info.Mode().Perm()&^0o750 != 0 {
		err = os.Chmod(dir, 0o700)
	}
	return err
}
