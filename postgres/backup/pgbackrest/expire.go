package pgbackrest

import (
	"context"
	"fmt"
	"path"
	"slices"

	"github.com/pgregent/pgregent/internal/pg/backrest"
	"github.com/pgregent/pgregent/postgres/backup"
)

// Expire implements backup.Repository. It ignores a label that the repository lacks, so that it can be repeated.
//
// pgBackRest's command expire writes backup.info before it removes anything, which fails in a full repository. So the files are
// removed first, and the command only drops the backups without a manifest from backup.info.
func (r *repository) Expire(ctx context.Context, labels []string) error {
	info, err := r.readInfo(ctx)
	if err != nil {
		return err
	}
	manifests, err := r.listManifests(ctx)
	if err != nil {
		return err
	}
	var expired []string
	remaining := info
	remaining.Backups = nil
	for _, b := range info.Backups {
		switch base := info.Describe(b).Base; {
		case slices.Contains(labels, b.Label):
			expired = append(expired, b.Label)
		case slices.Contains(labels, base):
			return fmt.Errorf("cannot expire the backup %s, because %s depends on it", base, b.Label)
		default:
			remaining.Backups = append(remaining.Backups, b)
		}
	}
	isRestorable := func(b backrest.Backup) bool { return manifests.stateOf(b.Label) != backup.ManifestMissing }
	if len(expired) > 0 && !slices.ContainsFunc(remaining.Backups, isRestorable) {
		return fmt.Errorf("cannot expire the backup %s, because no other one can be restored", expired[len(expired)-1])
	}
	if err := r.removeFailedBackups(ctx, info, manifests); err != nil {
		return err
	}
	// Dependent backups go before their base, and manifests before the data, so that an interruption leaves no backup that only
	// appears to be complete.
	for _, label := range slices.Backward(expired) {
		for _, name := range []string{manifestCopyName, manifestName, ""} {
			if err := r.remove(ctx, path.Join(backupRoot, label, name)); err != nil {
				return err
			}
		}
	}
	if err := r.expireWAL(ctx, remaining); err != nil {
		return err
	}
	// The command would also delete a remaining backup that lacks its manifest. The next backup updates backup.info in that case.
	wouldDeleteMore := slices.ContainsFunc(remaining.Backups, func(b backrest.Backup) bool { return manifests.stateOf(b.Label) != "" })
	if len(expired) > 0 && !wouldDeleteMore {
		_, err = r.request(ctx, "expire", stanzaOption) // Without retention options, it removes no other backup and no WAL.
	}
	return err
}

// expireWAL does not use pgBackRest's retention, which treats each directory of the archive separately. After a reversed
// upgrade, that would remove WAL from the latest directory that the backups in the first one need.
// See test/upstream/pgbackrest-expires-wal-after-reversed-upgrade.sh.
func (r *repository) expireWAL(ctx context.Context, info backrest.Stanza) error {
	files, err := r.list(ctx, archiveRoot)
	if err != nil {
		return err
	}
	for _, obsolete := range obsoleteWAL(info, files) {
		if err := r.remove(ctx, archiveRoot+"/"+obsolete); err != nil {
			return err
		}
	}
	return nil
}

// obsoleteWAL returns the files and directories whose WAL precedes all backups of its system identifier, oldest first. Names are
// ordered by timeline first, and recovery never goes to a lower timeline, so every branch that a backup can reach remains.
// History files remain too, because they keep their timeline IDs from being used again.
func obsoleteWAL(info backrest.Stanza, files []storedFile) []string {
	if len(info.Backups) == 0 {
		return nil
	}
	const afterAllWAL = "G"
	firstNeeded := map[string]string{} // by system identifier
	for _, d := range info.Databases {
		firstNeeded[d.SystemID.String()] = afterAllWAL
	}
	for _, b := range info.Backups {
		systemID := info.DatabaseOf(b).SystemID.String()
		firstNeeded[systemID] = min(firstNeeded[systemID], b.Archive.Start)
	}
	if current := info.CurrentDatabase().SystemID.String(); firstNeeded[current] == afterAllWAL {
		delete(firstNeeded, current) // Its first backup is still to come.
	}
	var obsolete []string
	for systemID, first := range firstNeeded {
		for _, f := range filesOf(info, systemID, files) {
			if !walNamePattern.MatchString(f.name()) || f.name()[:segmentNameLength] >= first {
				continue
			}
			// A directory is named for the beginning that its files share. Removing it takes one command instead of hundreds.
			if dir := path.Dir(f.Path); path.Base(dir) == f.name()[:16] && path.Base(dir) != first[:min(16, len(first))] {
				obsolete = append(obsolete, dir)
			} else {
				obsolete = append(obsolete, f.Path)
			}
		}
	}
	slices.Sort(obsolete)
	return slices.Compact(obsolete)
}
