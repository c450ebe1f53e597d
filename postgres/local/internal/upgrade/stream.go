package upgrade

import (
	"archive/tar"
	"bufio"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/slots"
)

// The stream for the standbys is a tar archive in gzip format. Its first entry is the manifest. The others are the
// directories and files of the new cluster, except the relations that pg_upgrade linked. The files of a tablespace
// appear under pg_tblspc/OID.

const (
	manifestName    = "manifest.json"
	maxManifestSize = 256 << 20 // bytes; enough for millions of relations
)

// streamManifest is the first entry of the archive that the primary sends to the standbys, and describes the rest.
type streamManifest struct {
	ID          string                `json:"id"`
	OldSystemID string                `json:"old_system_id"`
	Checksums   bool                  `json:"checksums"`
	Result      feature.UpgradeResult `json:"result"`
	// Relations maps the new path of each linked relation to its old path. The paths are those of the first segment of
	// the main fork, relative to the data directory. The list does not name the other files, because a standby need not
	// have the same: it builds its own free space map, and lacks the empty pages by which a bulk load extends a table.
	Relations map[string]string `json:"relations"`
	// Slots holds the state files of the failover slots by name, marked as synchronized.
	Slots map[string][]byte `json:"slots,omitempty"`
}

// relationFilePattern matches the name of a relation's file, and captures its number and fork.
var relationFilePattern = regexp.MustCompile(`^(\d+)(?:_(fsm|vm|init))?(?:\.\d+)?$`)

// relationOf returns the path of the relation to which a file belongs, and its fork, which is empty for the main fork.
// For any other file, relation is empty.
func relationOf(file string) (relation, fork string) {
	found := relationFilePattern.FindStringSubmatch(filepath.Base(file))
	if found == nil {
		return "", ""
	}
	return filepath.Join(filepath.Dir(file), found[1]), found[2]
}

// clusterFile is a directory or regular file of a cluster.
type clusterFile struct {
	path string // relative to the data directory
	info fs.FileInfo
}

// listClusterFiles recursively lists the named top-level entries of a data directory and the directories of the version
// major in its tablespaces. Parents come first.
func listClusterFiles(dataDir string, major int, names ...string) ([]clusterFile, error) {
	roots := slices.Clone(names)
	for oid, location := range tablespaceLocations(dataDir) {
		found, _ := filepath.Glob(filepath.Join(fsutil.GlobEscape(location), fmt.Sprintf("PG_%d_*", major)))
		for _, dir := range found {
			roots = append(roots, filepath.Join("pg_tblspc", oid, filepath.Base(dir)))
		}
	}
	var entries []clusterFile
	for _, root := range roots {
		err := filepath.Walk(filepath.Join(dataDir, root), func(path string, info fs.FileInfo, err error) error {
			if err == nil && (info.IsDir() || info.Mode().IsRegular()) {
				entries = append(entries, clusterFile{strings.TrimPrefix(path, dataDir+"/"), info})
			}
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return entries, nil
}

// findLinkedRelations returns streamManifest.Relations for the entries of the new cluster, including unlogged relations.
func findLinkedRelations(l layout, entries []clusterFile) (map[string]string, error) {
	oldEntries, err := listClusterFiles(l.old, l.from, "base")
	if err != nil {
		return nil, err
	}
	oldPaths := map[fsutil.FileID]string{}
	for _, e := range oldEntries {
		id, _ := fsutil.FileIDAndLinkCount(e.info)
		oldPaths[id] = e.path
	}
	relations := map[string]string{}
	for _, e := range entries {
		id, links := fsutil.FileIDAndLinkCount(e.info)
		if relation, _ := relationOf(e.path); relation == e.path && e.info.Mode().IsRegular() && links > 1 && oldPaths[id] != "" {
			relations[relation] = oldPaths[id]
		}
	}
	return relations, nil
}

// saveStandbyStream writes the archive from which the standbys build their new data directories. The new cluster, whose
// pg_control is control, must not have run for clients.
func saveStandbyStream(ctx context.Context, l layout, m streamManifest, control datadir.Control) error {
	entries, err := listClusterFiles(l.newDir(), l.to, clusterTopLevelNames()...)
	if err != nil {
		return err
	}
	linked, err := findLinkedRelations(l, entries)
	if err != nil {
		return err
	}
	if m.Slots, err = slots.SyncedSlotStateFiles(l.newDir()); err != nil {
		return err
	}
	m.Relations = maps.Clone(linked)
	for _, e := range entries {
		if relation, fork := relationOf(e.path); fork == "init" {
			delete(m.Relations, relation) // a standby has only the init fork of an unlogged relation
		}
	}
	entries = slices.DeleteFunc(entries, func(e clusterFile) bool {
		if relation, fork := relationOf(e.path); linked[relation] != "" && !e.info.IsDir() {
			return fork != "init"
		}
		return !neededByStandby(e, control)
	})
	file, err := os.OpenFile(l.streamFile(), os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	buffered := bufio.NewWriterSize(file, 1<<20)
	return errors.Join(writeStream(ctx, buffered, l.newDir(), m, entries), buffered.Flush(), file.Close())
}

// neededByStandby reports whether a standby needs an entry that is not linked.
func neededByStandby(e clusterFile, control datadir.Control) bool {
	// Plain copies would be ordinary slots on the standby. They would prevent slot synchronization, and deliver changes
	// again after a promotion. The manifest has the slots instead.
	if strings.HasPrefix(e.path, "pg_replslot/") {
		return false
	}
	if !strings.HasPrefix(e.path, "pg_wal/") || e.info.IsDir() {
		return true
	}
	// The checkpoint record may continue in the next segment, and a slot may start in an earlier one. pg_upgrade has
	// reset the WAL, so there is rarely more than one.
	at := control.Checkpoint
	name := strings.TrimPrefix(e.path, "pg_wal/")
	return name <= at.Timeline.SegmentName(at.LSN+datadir.PageSize, control.SegmentSize)
}

func writeStream(ctx context.Context, w io.Writer, dataDir string, m streamManifest, entries []clusterFile) error {
	// gzip provides the checksum. Compression would prolong the outage by more than it saves on a local network.
	framed, _ := gzip.NewWriterLevel(w, gzip.NoCompression) // the level is valid
	archive := tar.NewWriter(framed)
	content, _ := json.Marshal(m) // it has only strings and numbers
	if err := archive.WriteHeader(&tar.Header{Name: manifestName, Mode: 0o600, Size: int64(len(content))}); err != nil {
		return err
	}
	if _, err := archive.Write(content); err != nil {
		return err
	}
	for _, e := range entries {
		if err := cmp.Or(ctx.Err(), writeEntry(archive, dataDir, e)); err != nil {
			return err
		}
	}
	return errors.Join(archive.Close(), framed.Close())
}

func writeEntry(archive *tar.Writer, dataDir string, e clusterFile) error {
	if e.info.IsDir() {
		return archive.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: e.path, Mode: 0o700})
	}
	if err := archive.WriteHeader(&tar.Header{Name: e.path, Mode: 0o600, Size: e.info.Size()}); err != nil {
		return err
	}
	file, err := os.Open(filepath.Join(dataDir, e.path))
	if err != nil {
		return err
	}
	_, err = io.Copy(archive, file)
	return errors.Join(err, file.Close())
}

// OpenUpgradeStream implements feature.Upgrader.
func (u *Upgrader) OpenUpgradeStream(_ context.Context, id string) (_ io.ReadCloser, err error) {
	defer fsutil.WrapError(&err, "open upgrade stream")
	record, err := u.requirePhase(id, feature.UpgradeLinked, feature.UpgradeCommitting, feature.UpgradeCommitted)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", err, fs.ErrNotExist)
	}
	file, err := os.Open(layoutOf(record).streamFile())
	if err != nil {
		return nil, err
	}
	return file, nil
}
