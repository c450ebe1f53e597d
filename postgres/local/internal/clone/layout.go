package clone

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// currentExternalDir returns the external directory where this member keeps pg_wal or pg_tblspc/OID, or "" if it has none.
func (cl *Cloner) currentExternalDir(name string) string {
	_, swapping := cl.dir.ReadMarker(datadir.CloneMarker)
	if fsutil.Exists(cl.dir.Join(name)) && !swapping {
		return datadir.ExternalLinks(cl.dir.Path)[name]
	}
	// The data directory has no such link, or an interrupted clone has pointed it at the preserved old data. Use the
	// target that was recorded in the state directory.
	if target := cl.dir.RecordedExternalLinks()[name]; fsutil.Exists(target) || swapping {
		return target
	}
	return ""
}

// belongsToEarlierDataDir reports whether the directory dir, to which the data directory has no link, holds files of an
// earlier data directory of this member.
func (cl *Cloner) belongsToEarlierDataDir(dir, systemID string) bool {
	recorded := slices.Contains(slices.Collect(maps.Values(cl.dir.RecordedExternalLinks())), dir)
	ownWAL := dir == cl.externalWALDir() && datadir.HoldsWALOf(dir, systemID)
	return (recorded || ownWAL) && !datadir.IsLinkedByRunningServer(dir)
}

// preservedLeftoverName returns the name under which a leftover directory is preserved, given the usual name old. An existing
// directory of that name belongs to the preserved data directory, and is not replaced.
func preservedLeftoverName(old string) string {
	if !fsutil.Exists(old) || filepath.Base(old) == InnerOldDir {
		return old
	}
	return old + "-" + time.Now().UTC().Format("20060102T150405.000Z")
}

// moveAndLinkWALDir moves the pg_wal directory that a script created to location, and links to it. It does nothing if
// the script made a link itself, or if location is not empty.
func (cl *Cloner) moveAndLinkWALDir(location string) error {
	pgWAL := cl.dir.Join("pg_wal")
	if location == "" || fsutil.IsSymlink(pgWAL) {
		return nil
	}
	if !fsutil.IsEmptyExcept(location) {
		cl.log.Warn("pg_wal stays in the data directory because its former location is not empty", "location", location)
		return nil
	}
	if err := fsutil.MoveAndLink(pgWAL, location); err != nil {
		return fmt.Errorf("move pg_wal to %s: %w", location, err)
	}
	return nil
}

// linkedOrMountedDirs returns the names of the directories in the data directory that are links or mount points.
func (cl *Cloner) linkedOrMountedDirs() []string {
	entries, _ := os.ReadDir(cl.dir.Path)
	var names []string
	for _, e := range entries {
		path := cl.dir.Join(e.Name())
		if info, err := os.Stat(path); err == nil && info.IsDir() && (fsutil.IsSymlink(path) || fsutil.IsMountPoint(path)) {
			names = append(names, e.Name())
		}
	}
	return names
}

// warnAboutLostLinks logs the directories that were relocated before a clone and no longer are.
func (cl *Cloner) warnAboutLostLinks(before []string) {
	after := cl.linkedOrMountedDirs()
	lost := slices.DeleteFunc(before, func(name string) bool { return slices.Contains(after, name) })
	if len(lost) > 0 {
		cl.log.Warn("links or mount points in the data directory were not recreated by the clone", "names", lost)
	}
}
