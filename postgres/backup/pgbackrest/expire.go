package pgbackrest

import (
	"context"
	"fmt"
	"path"
	"slices"

	"github.com/pgregent/pgregent/postgres/internal/backrest"
)

// Expire implements backup.Repository. It ignores a label that the repository lacks, so that it can be repeated.
func (r *repository) Expire(ctx context.Context, labels []string) error {
	info, err := r.readInfo(ctx)
	if err != nil {
		return err
	}
	var expired []string
	for _, b := range info.Backups {
		base := info.Describe(b).Base
		switch {
		case slices.Contains(labels, base): // pgBackRest expires it together with its base.
			if !slices.Contains(labels, b.Label) {
				return fmt.Errorf("cannot expire the backup %s, because %s depends on it", base, b.Label)
			}
		case slices.Contains(labels, b.Label):
			expired = append(expired, b.Label)
		}
	}
	for _, label := range expired {
		// Without retention options, the command removes no other backup and no WAL.
		if _, err := r.execute(ctx, backrest.Invocation{Args: []string{"expire", stanzaOption, "--set=" + label}, LowPriority: true}); err != nil {
			return err
		}
	}
	return r.expireWAL(ctx)
}

// expireWAL does not use pgBackRest's retention, which treats each directory of the archive separately. After a reversed
// upgrade, that would remove WAL from the latest directory that the backups in the first one need.
func (r *repository) expireWAL(ctx context.Context) error {
	info, err := r.readInfo(ctx)
	if err != nil {
		return err
	}
	files, err := r.list(ctx, archiveRoot)
	if err != nil {
		return err
	}
	for _, obsolete := range obsoleteWAL(info, files) {
		if _, err := r.request(ctx, "repo-rm", "--recurse", archiveRoot+"/"+obsolete); err != nil {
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
