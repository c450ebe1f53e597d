package upgrade

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/internal/format/actionkind"
	"github.com/pgregent/pgregent/internal/pg/archivefilter"
	"github.com/pgregent/pgregent/internal/pg/backrest"
	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// CheckUpgrade implements feature.Upgrader. An obstacle ends only those checks that depend on it.
func (u *Upgrader) CheckUpgrade(ctx context.Context, target feature.UpgradeTarget) (result feature.UpgradeCheck, err error) {
	defer fsutil.WrapError(&err, "check upgrade")
	var found blockerList
	defer func() { result.Blockers = found }()
	if earlier := u.currentRecord(); earlier.Phase != feature.UpgradeNone && earlier.Phase != feature.UpgradePrepared {
		return result, errEarlierUpgrade(earlier)
	}
	p, err := u.queryOldClusterInfo(ctx, target)
	if err != nil {
		return result, err
	}
	result.DataChecksums = p.Checksums
	inv, err := u.takeInventory(ctx)
	if err != nil {
		return result, err
	}
	if err := u.removeLeftovers(ctx); err != nil {
		return result, err
	}
	record, err := u.newRecord(ctx, "check", target)
	if err != nil {
		found.add("bin_dir", err.Error(), "")
	}
	l := layoutOf(record)
	found.checkSpace(l, p, inv)
	if !p.InRecovery {
		p.Locks = inv.concurrentDumps()
	}
	canDryRun := len(found) == 0 && fsutil.IsWritable(filepath.Dir(l.data))
	if l.to > l.from {
		found.checkHardLinks(l)
	}
	found.checkVersionsUseSeparateArchives(inv)
	if p.InRecovery {
		result.Warnings = u.checkStandbySlots(l, p, inv)
	} else {
		found.checkSchema(l, inv)
		result.Warnings = predictLosses(l, p, inv)
		if err := u.checkPrimary(ctx, inv, &found); err != nil {
			return result, err
		}
	}
	if !canDryRun {
		return result, ctx.Err()
	}
	result.Outage, err = u.dryRun(ctx, l, p, inv, &found)
	return result, cmp.Or(ctx.Err(), err)
}

// checkHardLinks adds the reasons why the directories do not allow an upgrade with hard links.
func (b *blockerList) checkHardLinks(l layout) {
	if fsutil.IsUnmovable(l.data) {
		b.add(l.data, "the data directory "+l.data+" cannot be renamed", "make it a subdirectory of its mount point, with a writable parent")
	}
	preserved := []string{l.old}
	for _, name := range clusterTopLevelNames() {
		path := filepath.Join(l.data, name)
		if name == "pg_wal" && fsutil.IsSymlink(path) {
			inPlace := l
			inPlace.old = l.data
			dir, oldWAL := externalWALDir(inPlace)
			preserved = append(preserved, oldWAL)
			if isInside(dir, l.data) {
				b.add(path, path+" links to a directory in the data directory", "make it a plain directory")
			}
		} else if fsutil.IsSymlink(path) || fsutil.IsMountPoint(path) {
			b.add(path, path+" is a link or a mount point, which the new data directory cannot take over", "move it into the data directory")
		}
	}
	for _, dir := range append(preserved, versionDirs(l.data, l.to)...) {
		if fsutil.Exists(dir) {
			b.add(dir, dir+" is in the way of the upgrade", "remove it if no server uses it")
		}
	}
	tablespaces, _ := os.ReadDir(filepath.Join(l.data, "pg_tblspc"))
	for _, e := range tablespaces {
		location, isLink := fsutil.LinkTarget(filepath.Join(l.data, "pg_tblspc", e.Name()))
		if !isLink || isInside(location, l.data) {
			b.add(e.Name(), "tablespace "+e.Name()+" is in the data directory", "move it elsewhere")
		} else if !fsutil.IsWritable(location) {
			b.add(location, "the tablespace location "+location+" is not writable", "make the user that runs PostgreSQL its owner")
		}
	}
}

func isInside(path, dir string) bool {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		path = resolved
	}
	return strings.HasPrefix(path, dir+"/")
}

// checkSpace checks the free space next to the data directory. At its peak, in the dry run, the upgrade holds the
// catalogs four times: in the old and the new scratch cluster, in their WAL, and in the archive that is built for the
// standbys.
func (b *blockerList) checkSpace(l layout, p oldClusterInfo, inv serverInventory) {
	transactions := fsutil.TreeSize(filepath.Join(l.data, "pg_xact")) + fsutil.TreeSize(filepath.Join(l.data, "pg_multixact"))
	need := 4*inv.catalogSize + 2*transactions + 8*p.SegmentSize
	if free, err := fsutil.FreeSpace(filepath.Dir(l.data)); err == nil && free < need {
		b.add(l.data, fmt.Sprintf("the upgrade needs %d MB in %s, but %d MB are free", need>>20, filepath.Dir(l.data), free>>20),
			"free some space")
	}
}

// checkStandbySlots returns a warning for each logical slot that is needed on a standby and is not carried over.
func (u *Upgrader) checkStandbySlots(l layout, p oldClusterInfo, inv serverInventory) (warnings []string) {
	for _, slot := range inv.slots {
		isFailoverSlot := slot.Synced || l.from < 17 && l.to >= 17 // see logicalReplicationState.restore
		isInstalled := isFailoverSlot && slices.Contains(p.SyncedSlots, slot.Name)
		if u.Slots.IsDesiredLogicalSlot(slot.Name) && !isInstalled {
			warnings = append(warnings, fmt.Sprintf("this standby gets logical slot %s only after the upgrade, and an earlier "+
				"failover loses changes for its consumer: wait until pg_replication_slots shows it there", slot.Name))
		}
		if slot.Active && !slot.Synced {
			warnings = append(warnings, fmt.Sprintf("logical slot %s is in use on a standby, whose slots are not carried over: "+
				"move its consumer to the primary", slot.Name))
		}
	}
	return warnings
}

// checkSchema adds the objects that pg_upgrade accepts although they do not work in the new version.
func (b *blockerList) checkSchema(l layout, inv serverInventory) {
	if l.from < 18 && l.to >= 18 && len(inv.generatedIdentities) > 0 {
		b.add("replica identity", "from PostgreSQL 18 on, UPDATE and DELETE fail on these published tables, because their replica identity "+
			"has a generated column: "+strings.Join(inv.generatedIdentities, ", "), "choose another replica identity, or stop publishing them")
	}
}

// checkPrimary checks the state of a primary that its schema does not show.
func (u *Upgrader) checkPrimary(ctx context.Context, inv serverInventory, found *blockerList) error {
	if len(inv.Prepared) > 0 {
		found.add("prepared transactions", "pg_upgrade refuses prepared transactions", "commit or roll back "+strings.Join(inv.Prepared, ", "))
	}
	for _, name := range inv.Closed {
		found.addAction(name, "database "+name+" does not allow connections", actionkind.RunSQLOnPrimary,
			"ALTER DATABASE "+pgsql.QuoteIdent(name)+" ALLOW_CONNECTIONS true", ", or drop the database if it is invalid or not needed")
	}
	for _, slot := range inv.slots {
		if slot.WALStatus == "lost" {
			found.addAction(slot.Name, "logical slot "+slot.Name+" has been invalidated", actionkind.RunSQLOnPrimary,
				"SELECT pg_drop_replication_slot("+pgsql.QuoteLiteral(slot.Name)+")", "")
		}
	}
	connect := u.Client.LocalConnector(nil)
	if len(inv.slots) > 0 { // see advanceIfIdle
		if err := connect.Exec(ctx, "", "LOAD 'test_decoding'"); isStatementError(err) {
			found.addAction("test_decoding", fmt.Sprintf("draining logical slots needs test_decoding (%v)", err), actionkind.Install,
				"the contrib modules of the current version", "")
		}
	}
	_, err := querySubscriptions(ctx, connect)
	if errors.Is(err, errSynchronizing) {
		found.add("subscriptions", err.Error(), "")
		return nil
	}
	return err
}

// predictLosses returns a warning for each thing on a primary that the upgrade does not carry over, or that may roll it back.
func predictLosses(l layout, p oldClusterInfo, inv serverInventory) (warnings []string) {
	for _, slot := range inv.slots {
		if !slot.Active {
			warnings = append(warnings, fmt.Sprintf("logical slot %s has no consumer, and the upgrade is rolled back if "+
				"it has unconfirmed changes: start the consumer, or drop the slot", slot.Name))
		} else if l.from < firstMajorKeepingLogicalState { // see DrainSlots
			warnings = append(warnings, fmt.Sprintf("this version does not save the position of logical slot %s when it stops, so "+
				"the upgrade is rolled back if database %s is written to during the cutover: stop the clients that bypass the "+
				"poolers, and disable its subscriptions", slot.Name, slot.Database))
		}
	}
	if l.from < 16 && l.to >= 16 && len(inv.RoleCreators) > 0 {
		warnings = append(warnings, "from PostgreSQL 16 on, CREATEROLE no longer allows altering, granting or dropping existing roles: "+
			"afterwards, grant those WITH ADMIN OPTION to "+strings.Join(inv.RoleCreators, ", "))
	}
	if len(inv.Origins) > 0 {
		warnings = append(warnings, fmt.Sprintf("the replication origins %s belong to no subscription and are not carried "+
			"over: create them again afterwards", strings.Join(inv.Origins, ", ")))
	}
	if inv.Archiving {
		warnings = append(warnings, "existing backups cannot recover the upgraded cluster: take a full backup afterwards")
		isManaged := strings.Contains(inv.ArchiveCommand, backrest.ManagedScript) // The leader upgrades that stanza.
		if strings.Contains(inv.ArchiveCommand, "pgbackrest") && !isManaged && stanzaUpgradeArgs(inv.ArchiveCommand) == nil {
			warnings = append(warnings, "archive_command is not a plain call of pgBackRest: run its stanza-upgrade afterwards")
		}
		if p.FileSettings["archive_library"] != "" {
			warnings = append(warnings, "the new version reuses the names of WAL files: give archive_library another location")
		}
	}
	return warnings
}

// checkVersionsUseSeparateArchives refuses an archive that both versions would share. The new cluster starts on
// timeline 1 again. Its standbys would fetch the history files of the old cluster and fail to start, and its own files
// would collide with those that old backups need. pgBackRest separates versions itself.
func (b *blockerList) checkVersionsUseSeparateArchives(inv serverInventory) {
	for _, setting := range [][2]string{{"archive_command", inv.ArchiveCommand}, {"restore_command", inv.RestoreCommand}} {
		name, command := setting[0], archivefilter.UnwrapCommand(setting[1])
		transfersFiles := strings.Contains(command, "%p") || strings.Contains(command, "%f")
		separatesVersions := strings.Contains(command, "pgbackrest") || strings.Contains(command, "PG_VERSION")
		if transfersFiles && !separatesVersions {
			b.add(name, name+" would mix the WAL of both versions", "put $(cat PG_VERSION) in the location, "+
				"or append the comment # PG_VERSION if the command already has one location for each version")
		}
	}
}
