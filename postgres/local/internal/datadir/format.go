package datadir

import (
	"fmt"
	"path/filepath"

	"github.com/pgregent/pgregent/internal/format/versioned"
	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// formatFile is the file in StateDir that holds the format version of everything else that the controller stores: its files
// in StateDir, and its markers in and next to the data directory.
//
// These share one version, as the files of a data directory share PG_VERSION. Many have no content that could hold a version,
// and a later release may add a marker that this one would not even look for.
const formatFile = "controller.json"

var storedFormat = versioned.Format{Name: formatFile, Version: 1}

// CheckStateFormat returns an error if the controller's files have a format that this release does not support. Without
// a readable formatFile the directory is new or has been lost, and the format is taken to be the current one.
//
// Safety: the markers record unfinished rewinds, clones, restores and upgrades. A controller that overlooked one could start
// a server on inconsistent data, so it must not be created.
func (d *Dir) CheckStateFormat() error {
	content, _ := fsutil.ReadHead(filepath.Join(d.StateDir, formatFile), fsutil.SmallFileLimit)
	if err := storedFormat.Check(content); err != nil {
		return fmt.Errorf("in %s, %w", d.StateDir, err)
	}
	return nil
}

// recordStateFormat writes formatFile unless it is up to date. A failure is harmless, because a missing file means this
// version.
func (d *Dir) recordStateFormat() {
	if content, err := storedFormat.Marshal(struct{}{}); err == nil {
		_, _ = atomicfile.WriteIfChanged(filepath.Join(d.StateDir, formatFile), append(content, '\n'), 0o600)
	}
}
