package upgrade

import (
	"cmp"
	"context"
	"errors"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// RollBackUpgrade implements feature.Upgrader.
//
// The temporary servers that the upgrade starts with the new version write only to the new cluster's own catalogs,
// never to a linked file, so the old cluster is intact until the commit.
func (u *Upgrader) RollBackUpgrade(ctx context.Context) (err error) {
	defer fsutil.WrapError(&err, "roll back upgrade")
	record := u.currentRecord()
	l := layoutOf(record)
	switch record.Phase {
	case feature.UpgradeNone:
		return u.removeLeftovers(ctx)
	case feature.UpgradeCommitting, feature.UpgradeCommitted:
		return feature.ErrUpgradeCommitted
	case feature.UpgradeLinked:
		// Record the earlier phase first, so that the new cluster cannot be committed after an interrupted rollback.
		if err := u.enterPhase(record, feature.UpgradeLinking); err != nil {
			return err
		}
	}
	if err := atomicfile.Remove(l.oldClusterInfoFile()); err != nil {
		return err
	}
	if err := u.stopLeftoverProcesses(ctx); err != nil {
		return err
	}
	if record.Phase != feature.UpgradePrepared && fsutil.Exists(l.old) {
		if err := restoreOldCluster(l); err != nil {
			return err
		}
	}
	if err := errors.Join(discardNewCluster(l), removeDir(l.work)); err != nil {
		return err
	}
	u.mu.Lock()
	u.confirmed = nil
	u.mu.Unlock()
	return u.enterPhase(record, feature.UpgradeNone)
}

// restoreOldCluster moves the old data directory back to its place.
func restoreOldCluster(l layout) error {
	if !fsutil.Exists(controlFile(l.old)) {
		if err := renameDurably(disabledControlFile(l.old), controlFile(l.old)); err != nil {
			return err
		}
	}
	if err := datadir.WriteStandbySignal(l.old, ""); err != nil {
		return err
	}
	return renameDurably(l.old, l.data)
}

// removeLeftovers removes what an interrupted check or preparation has left.
func (u *Upgrader) removeLeftovers(ctx context.Context) error {
	data := u.realDataDir()
	// If the data directory is missing, the work directory may hold the only cluster: the upgrade's state file can have
	// been lost together with StateDir. Keep the work directory in that case.
	abandoned := fsutil.Exists(data+workSuffix) && fsutil.Exists(controlFile(data)) && u.currentRecord().Phase == feature.UpgradeNone
	if !abandoned && !fsutil.Exists(data+checkSuffix) {
		return nil
	}
	if err := u.stopLeftoverProcesses(ctx); err != nil {
		return err
	}
	if abandoned {
		if err := removeDir(data + workSuffix); err != nil {
			return err
		}
	}
	return removeDir(data + checkSuffix)
}

// RemoveOldVersion implements feature.Upgrader.RemoveOldVersion.
func (u *Upgrader) RemoveOldVersion(ctx context.Context) (err error) {
	defer fsutil.WrapError(&err, "remove old version")
	record := u.currentRecord()
	if record.Phase == feature.UpgradeNone {
		return u.removeLeftovers(ctx)
	}
	if record.Phase != feature.UpgradeCommitted {
		return errEarlierUpgrade(record)
	}
	if !record.ByClone { // otherwise the clone manages the old data
		l := layoutOf(record)
		_, oldWAL := externalWALDir(l)
		for _, dir := range []string{oldWAL, l.old, l.work} { // l.old leads to oldWAL
			if err := cmp.Or(ctx.Err(), removeDir(dir)); err != nil {
				return err
			}
		}
	}
	return u.enterPhase(record, feature.UpgradeNone)
}
