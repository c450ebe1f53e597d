package pgbackrest

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pgregent/pgregent/internal/pg/backrest"
	"github.com/pgregent/pgregent/postgres/backup"
)

// Each backup has a manifest and a copy of it, and restores with either. But pgBackRest takes a backup without the former for
// one that has failed: the command expire deletes it, and so does the next backup before it copies anything. The command info
// reads neither file, and even lists a backup whose directory is gone.

const (
	backupRoot       = "backup/" + stanza
	manifestName     = "backup.manifest"
	manifestCopyName = manifestName + ".copy"
)

// manifestSet holds the paths of the manifests and their copies, relative to backupRoot.
type manifestSet map[string]bool

func (r *repository) listManifests(ctx context.Context) (manifestSet, error) {
	files, err := r.list(ctx, backupRoot, `--filter=^[0-9][^/]+/backup\.manifest(\.copy)?$`)
	set := manifestSet{}
	for _, f := range files {
		set[f.Path] = true
	}
	return set, err
}

func (s manifestSet) stateOf(label string) backup.ManifestState {
	switch {
	case s[label+"/"+manifestName]:
		return ""
	case s[label+"/"+manifestCopyName]:
		return backup.ManifestCopyOnly
	}
	return backup.ManifestMissing
}

// tablespacePattern matches the OID in a line of a manifest that describes a tablespace.
var tablespacePattern = regexp.MustCompile(`(?m)^pg_tblspc/(\d+)=\{.*"tablespace-id"`)

// readTablespaces returns the OIDs of a backup's tablespaces. Unlike info --set, it also works with the copy of the manifest.
func (r *repository) readTablespaces(ctx context.Context, label string) (oids []uint32, err error) {
	for _, name := range []string{manifestName, manifestCopyName} {
		var text []byte
		text, err = r.request(ctx, "repo-get", path.Join(backupRoot, label, name))
		if isComplete := bytes.Contains(text, []byte("\nbackrest-checksum=")); !isComplete {
			continue
		}
		for _, m := range tablespacePattern.FindAllSubmatch(text, -1) {
			oid, _ := strconv.ParseUint(string(m[1]), 10, 32)
			oids = append(oids, uint32(oid))
		}
		return oids, nil
	}
	return nil, fmt.Errorf("read the manifest of the backup %s: %w", label, cmp.Or(err, backup.ErrDamaged))
}

// protectLatestBackup keeps the next backup from deleting the latest complete one if that has only the copy of its manifest.
// Current versions of pgBackRest have no command that could put the manifest back. But a backup deletes only the directory with
// the highest label, so this creates a higher one, by means of an empty stanza inside it.
func (r *repository) protectLatestBackup(ctx context.Context) error {
	info, err := r.readInfo(ctx)
	if err != nil {
		return err
	}
	manifests, err := r.listManifests(ctx)
	if err != nil || len(info.Backups) == 0 {
		return err
	}
	latest := slices.MaxFunc(info.Backups, func(a, b backrest.Backup) int { return strings.Compare(a.Label, b.Label) })
	if manifests.stateOf(latest.Label) != backup.ManifestCopyOnly {
		return nil
	}
	if err := r.removeFailedBackups(ctx, info, manifests); err != nil {
		return err
	}
	full, _, _ := strings.Cut(latest.Label, "_")
	decoy := path.Join(r.config.location.storage["path"], backupRoot, full+"_99991231-235959I")
	return r.withTempDir(func(dir string) error {
		return r.createPlaceholderStanza(ctx, dir, "--repo1-path="+decoy)
	})
}

// removeFailedBackups removes the directories of the backups that were never completed.
func (r *repository) removeFailedBackups(ctx context.Context, info backrest.Stanza, manifests manifestSet) error {
	out, err := r.request(ctx, "repo-ls", "--filter=^[0-9]{8}-[0-9]{6}F[-_0-9DI]*$", backupRoot)
	if err != nil {
		return err
	}
	for label := range strings.FieldsSeq(string(out)) {
		isListed := slices.ContainsFunc(info.Backups, func(b backrest.Backup) bool { return b.Label == label })
		if isListed || manifests.stateOf(label) == "" {
			continue
		}
		if err := r.remove(ctx, backupRoot+"/"+label); err != nil {
			return err
		}
	}
	return nil
}
