package upgrade

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// Suffixes of the directories next to the data directory.
const (
	workSuffix  = ".upgrade"
	checkSuffix = ".upgrade-check"
)

// layout holds the directories and versions of one upgrade, which may be a dry run.
type layout struct {
	from, to int    // major versions
	newBin   string // the programs of the new version
	data     string // the place of the data directory in use; empty in a dry run
	old      string // the old data directory, once it has been renamed
	work     string
}

// layoutOf returns the layout of a real upgrade.
func layoutOf(record datadir.UpgradeRecord) layout {
	return layout{
		from:   record.FromMajor,
		to:     record.ToMajor,
		newBin: record.BinDir,
		data:   record.DataDir,
		old:    record.DataDir + oldDirSuffix(record.FromMajor), // at the same depth, so that relative links still resolve
		work:   record.DataDir + workSuffix,
	}
}

func oldDirSuffix(major int) string { return ".pg" + strconv.Itoa(major) }

func (l layout) newDir() string             { return filepath.Join(l.work, "new") }
func (l layout) streamFile() string         { return filepath.Join(l.work, "standby.tar.gz") }
func (l layout) oldClusterInfoFile() string { return filepath.Join(l.work, "plan.json") }

// clusterTopLevelNames returns the names in a data directory that make up the cluster itself, as opposed to configuration
// files, logs and the like.
func clusterTopLevelNames() []string {
	return []string{"PG_VERSION", "base", "global", "pg_commit_ts", "pg_dynshmem", "pg_logical", "pg_multixact",
		"pg_notify", "pg_replslot", "pg_serial", "pg_snapshots", "pg_stat", "pg_stat_tmp", "pg_subtrans", "pg_tblspc",
		"pg_twophase", "pg_wal", "pg_xact"}
}

// tablespaceLocations returns the locations of the tablespaces of a data directory by OID.
func tablespaceLocations(dataDir string) map[string]string {
	locations := map[string]string{}
	for _, oid := range fsutil.SymlinksIn(filepath.Join(dataDir, "pg_tblspc")) {
		if target, ok := fsutil.LinkTarget(filepath.Join(dataDir, "pg_tblspc", oid)); ok {
			locations[oid] = target
		}
	}
	return locations
}

// versionDirs returns the directories of one major version in the tablespaces of a data directory. Their paths do not
// go through the data directory.
func versionDirs(dataDir string, major int) []string {
	var dirs []string
	for _, location := range tablespaceLocations(dataDir) {
		found, _ := filepath.Glob(filepath.Join(fsutil.GlobEscape(location), fmt.Sprintf("PG_%d_*", major)))
		dirs = append(dirs, found...)
	}
	slices.Sort(dirs)
	return dirs
}

// removeVersionDirs durably deletes the versionDirs.
func removeVersionDirs(dataDir string, major int) error {
	for _, dir := range versionDirs(dataDir, major) {
		if err := removeDir(dir); err != nil {
			return err
		}
	}
	return nil
}

// removeDir durably deletes a directory, which may be missing.
func removeDir(dir string) error {
	if !fsutil.Exists(dir) {
		return nil
	}
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	return atomicfile.Sync(filepath.Dir(dir))
}

// renameDurably durably renames a file or directory. Unlike os.Rename, it replaces an empty directory.
func renameDurably(from, to string) error {
	if err := syscall.Rename(from, to); err != nil {
		return &os.LinkError{Op: "rename", Old: from, New: to, Err: err}
	}
	return errors.Join(atomicfile.Sync(filepath.Dir(to)), atomicfile.Sync(filepath.Dir(from)))
}

// syncCluster flushes the file systems of a data directory and its tablespaces.
func syncCluster(dataDir string) error {
	err := fsutil.SyncFileSystem(dataDir)
	for _, location := range tablespaceLocations(dataDir) {
		err = errors.Join(err, fsutil.SyncFileSystem(location))
	}
	return err
}

func controlFile(dataDir string) string { return filepath.Join(dataDir, "global", "pg_control") }

// disabledControlFile is the name that pg_upgrade gives to the old pg_control, so that the old cluster cannot start.
func disabledControlFile(dataDir string) string { return controlFile(dataDir) + ".old" }
