package upgrade

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// CommitUpgrade implements feature.Upgrader.
func (u *Upgrader) CommitUpgrade(ctx context.Context, id string) (err error) {
	defer fsutil.WrapError(&err, "commit upgrade")
	record, err := u.requirePhase(id, feature.UpgradeLinked, feature.UpgradeCommitting, feature.UpgradeCommitted)
	if err != nil || record.Phase == feature.UpgradeCommitted {
		return err
	}
	if err := cmp.Or(ctx.Err(), u.Dir.CheckStopped()); err != nil {
		return err
	}
	return u.commit(record)
}

// UpgradeByClone implements feature.Upgrader.
func (u *Upgrader) UpgradeByClone(ctx context.Context, id string, target feature.UpgradeTarget) (err error) {
	defer fsutil.WrapError(&err, "upgrade by clone")
	switch earlier := u.currentRecord(); {
	case earlier.Phase != feature.UpgradeCommitting && earlier.Phase != feature.UpgradeCommitted:
	case earlier.ID == id:
		return u.CommitUpgrade(ctx, id)
	default:
		// This member has missed a whole upgrade, and still has the old files of the one before that.
		if err := u.RemoveOldVersion(ctx); err != nil {
			return err
		}
	}
	if err := u.RollBackUpgrade(ctx); err != nil {
		return err
	}
	if err := u.Dir.CheckStopped(); err != nil {
		return err
	}
	record, err := u.newRecord(ctx, id, target)
	if err != nil {
		return err
	}
	record.ByClone = true
	return u.commit(record)
}

func (u *Upgrader) commit(record datadir.UpgradeRecord) error {
	if err := u.enterPhase(record, feature.UpgradeCommitting); err != nil {
		return err
	}
	if record.ByClone {
		if err := u.Dir.WriteMarker(datadir.OutdatedMarker, record.ID); err != nil {
			return err
		}
	} else {
		if err := installNewCluster(layoutOf(record)); err != nil {
			return err
		}
		if err := u.Dir.SaveSystemID(); err != nil {
			return err
		}
	}
	if err := u.Programs.SwitchToUpgraded(u.Dir, record); err != nil {
		return err
	}
	return u.enterPhase(record, feature.UpgradeCommitted)
}

// installNewCluster puts the new data directory in place. Each step can be repeated, and the last one is atomic.
func installNewCluster(l layout) error {
	if !fsutil.Exists(l.newDir()) {
		return nil
	}
	for _, step := range installSteps() {
		if err := step(l); err != nil {
			return err
		}
	}
	return nil
}

func installSteps() []func(layout) error {
	return []func(layout) error{
		moveAndDisableOldCluster,
		moveNonClusterFiles,
		moveOldWALAside,
		moveNewWALToExternalDir,
		// These directories hold hard links to the files in use. pg_rewind copies everything in a tablespace location,
		// and would overwrite the files through them.
		func(l layout) error { return removeVersionDirs(l.old, l.from) },
		func(l layout) error { return datadir.WriteStandbySignal(l.newDir(), "") },
		func(l layout) error { return renameDurably(l.newDir(), l.data) },
	}
}

// moveAndDisableOldCluster moves a standby's old data directory away and prevents its start, as UpgradePrimary and
// pg_upgrade have done on the primary. Two servers must never share the linked files.
func moveAndDisableOldCluster(l layout) error {
	if !fsutil.Exists(l.old) {
		if err := renameDurably(l.data, l.old); err != nil {
			return err
		}
	}
	if fsutil.Exists(controlFile(l.old)) {
		return renameDurably(controlFile(l.old), disabledControlFile(l.old))
	}
	return nil
}

// moveNonClusterFiles moves everything that is not part of the cluster, such as configuration files, certificates and
// logs, from the old data directory to the new one.
func moveNonClusterFiles(l layout) error {
	stays := append(clusterTopLevelNames(), "postmaster.pid", "postmaster.opts", "current_logfiles", "standby.signal",
		"recovery.signal", "backup_label", "backup_label.old", "backup_manifest", "tablespace_map", "tablespace_map.old")
	return moveEntries(l.old, l.newDir(), stays...)
}

// moveEntries durably moves the content of a directory, except the given names, to another one on the same file system.
func moveEntries(from, to string, except ...string) error {
	entries, err := os.ReadDir(from)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if slices.Contains(except, e.Name()) {
			continue
		}
		if err := os.RemoveAll(filepath.Join(to, e.Name())); err != nil {
			return err
		}
		if err := os.Rename(filepath.Join(from, e.Name()), filepath.Join(to, e.Name())); err != nil {
			return err
		}
	}
	return errors.Join(atomicfile.Sync(to), atomicfile.Sync(from))
}

// externalWALDir returns the separate WAL directory of the old cluster, and the directory in which its content is
// preserved. The old pg_wal link is never changed. Both are empty if there is no separate directory.
func externalWALDir(l layout) (dir, preserved string) {
	link := filepath.Join(l.old, "pg_wal")
	if !fsutil.IsSymlink(link) {
		return "", ""
	}
	dir, _ = fsutil.LinkTarget(link)
	resolved, err := filepath.EvalSymlinks(dir)
	if err != nil || fsutil.IsUnmovable(resolved) {
		return dir, filepath.Join(dir, oldDirSuffix(l.from))
	}
	return dir, resolved + oldDirSuffix(l.from)
}

// moveOldWALAside moves the old WAL out of a separate WAL directory, so that the new cluster can have the same path.
func moveOldWALAside(l layout) error {
	dir, preserved := externalWALDir(l)
	done := filepath.Join(l.work, "wal-vacated")
	if dir == "" || fsutil.Exists(done) {
		return nil
	}
	if err := os.MkdirAll(preserved, 0o700); err != nil {
		return err
	}
	if err := moveEntries(dir, preserved, "lost+found", oldDirSuffix(l.from)); err != nil {
		return err
	}
	if err := atomicfile.Sync(filepath.Dir(preserved)); err != nil {
		return err
	}
	_, err := atomicfile.WriteIfChanged(done, nil, 0o600)
	return err
}

// moveNewWALToExternalDir copies the new WAL to the separate WAL directory, and replaces pg_wal by a link to that.
func moveNewWALToExternalDir(l layout) error {
	dir, _ := externalWALDir(l)
	link := filepath.Join(l.newDir(), "pg_wal")
	if dir == "" || fsutil.IsSymlink(link) {
		return nil
	}
	if fsutil.Exists(link) {
		if err := copyTree(link, dir); err != nil {
			return err
		}
		if err := renameDurably(link, filepath.Join(l.work, "wal-copied")); err != nil {
			return err
		}
	}
	return errors.Join(os.Symlink(dir, link), atomicfile.Sync(l.newDir()))
}

// copyTree durably copies the content of a directory to another one, with its permissions. It replaces existing files.
func copyTree(from, to string) error {
	err := filepath.Walk(from, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		target := filepath.Join(to, strings.TrimPrefix(path, from))
		if info.IsDir() {
			return os.MkdirAll(target, info.Mode().Perm())
		}
		return errors.Join(fsutil.CopyFile(target, path), os.Chmod(target, info.Mode().Perm()))
	})
	if err != nil {
		return err
	}
	return fsutil.SyncFileSystem(to)
}
