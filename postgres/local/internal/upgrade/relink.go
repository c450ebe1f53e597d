package upgrade

import (
	"archive/tar"
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/wal"
)

// RelinkStandby implements feature.Upgrader.
//
// A standby that stopped at the primary's shutdown checkpoint has the same rows in the same pages as the primary had
// when pg_upgrade linked its files. Its own files can therefore take their place. Sizes and checksums of the files
// prove nothing, because hint bits and empty pages differ.
func (u *Upgrader) RelinkStandby(ctx context.Context, id string, stream io.Reader) (err error) {
	defer fsutil.WrapError(&err, "relink standby")
	record, err := u.requirePhase(id, feature.UpgradePrepared, feature.UpgradeLinked, feature.UpgradeCommitting,
		feature.UpgradeCommitted)
	if err != nil || record.Phase != feature.UpgradePrepared {
		return err
	}
	l := layoutOf(record)
	control, err := u.readControlOfStoppedServer()
	if err != nil {
		return err
	}
	framed, err := gzip.NewReader(bufio.NewReaderSize(stream, 1<<20))
	if err != nil {
		return fmt.Errorf("read the upgrade stream from the primary: %w", err)
	}
	archive := tar.NewReader(framed)
	m, err := readManifest(archive)
	if err != nil {
		return fmt.Errorf("read the upgrade stream from the primary: %w", err)
	}
	if err := m.checkStandbyMatches(id, control); err != nil {
		return err
	}
	if err := errors.Join(u.stopLeftoverProcesses(ctx), discardNewCluster(l)); err != nil {
		return err
	}
	if err := extractNewCluster(ctx, archive, l, u.Dir.FileMode()); err != nil {
		return fmt.Errorf("read the upgrade stream from the primary: %w", err)
	}
	if _, err := io.Copy(io.Discard, framed); err != nil { // the checksum is at the end
		return fmt.Errorf("read the upgrade stream from the primary: %w", err)
	}
	if err := linkRelations(ctx, l, m.Relations); err != nil {
		return err
	}
	var p oldClusterInfo
	if err := fsutil.ReadJSON(l.oldClusterInfoFile(), &p); err != nil {
		return fmt.Errorf("the preparation of the upgrade is incomplete: %w", err)
	}
	if err := u.initializeAsStandby(ctx, l, p, m); err != nil {
		return err
	}
	if err := installSyncedSlots(l, p, m, u.Dir.FileMode()); err != nil {
		return err
	}
	if err := syncCluster(l.newDir()); err != nil {
		return err
	}
	record.Result = m.Result
	return u.enterPhase(record, feature.UpgradeLinked)
}

func readManifest(archive *tar.Reader) (streamManifest, error) {
	var m streamManifest
	header, err := archive.Next()
	if err != nil {
		return m, err
	}
	if header.Name != manifestName || header.Size > maxManifestSize {
		return m, errors.New("it does not start with a valid manifest")
	}
	return m, json.NewDecoder(archive).Decode(&m)
}

// checkStandbyMatches checks that the files of a stopped standby are equivalent to those that the primary linked.
func (m streamManifest) checkStandbyMatches(id string, c datadir.Control) error {
	want := m.Result.Checkpoint
	switch {
	case m.ID != id:
		return fmt.Errorf("the stream belongs to the upgrade %q, expected %s", m.ID, id)
	case m.OldSystemID != c.SystemID:
		return fmt.Errorf("%w: %w", feature.ErrNotAtCheckpoint, postgres.ErrSystemID)
	case m.Checksums != c.DataChecksums:
		return fmt.Errorf("%w: only one of the primary and the standby has data checksums", feature.ErrNotAtCheckpoint)
	case c.State != postgres.ControlShutDownInRecovery:
		return fmt.Errorf("%w: its state is %q", feature.ErrNotAtCheckpoint, c.State)
	case c.Checkpoint != want:
		return fmt.Errorf("%w: its last checkpoint is at %v, expected %v", feature.ErrNotAtCheckpoint, c.Checkpoint, want)
	case !isNotBeyondCheckpoint(c.MinRecovery, want):
		return fmt.Errorf("%w: it has replayed WAL up to %v, beyond %v", feature.ErrNotAtCheckpoint, c.MinRecovery, want)
	}
	return nil
}

// isNotBeyondCheckpoint reports whether a standby's minimum recovery point does not lie beyond the checkpoint record at
// checkpoint. It detects a standby that has followed another primary since.
func isNotBeyondCheckpoint(minRecovery, checkpoint wal.Position) bool {
	const recordSize = 128 // at most, with alignment
	return minRecovery.Timeline <= checkpoint.Timeline &&
		minRecovery.LSN <= checkpoint.LSN+recordSize+datadir.SegmentHeaderSize
}

// discardNewCluster deletes the new data directory and its tablespace directories. The old one must be in its place.
func discardNewCluster(l layout) error {
	return errors.Join(removeVersionDirs(l.data, l.to), removeDir(l.newDir()))
}

// extractNewCluster creates the new data directory from the archive, with the standby's own tablespace locations.
//
// The archive can create only directories and new regular files, and checkEntryName confines their names. The only
// symbolic links on their paths are the tablespace links.
func extractNewCluster(ctx context.Context, archive *tar.Reader, l layout, fileMode fs.FileMode) error {
	dirMode := dirModeFor(fileMode)
	if err := os.MkdirAll(filepath.Join(l.newDir(), "pg_tblspc"), dirMode); err != nil {
		return err
	}
	locations := tablespaceLocations(l.data)
	for oid, location := range locations {
		if err := os.Symlink(location, filepath.Join(l.newDir(), "pg_tblspc", oid)); err != nil {
			return err
		}
	}
	for ctx.Err() == nil {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = checkEntryName(header.Name, l.to, locations)
		}
		if err != nil {
			return err
		}
		path := filepath.Join(l.newDir(), header.Name)
		switch header.Typeflag {
		case tar.TypeDir:
			err = os.MkdirAll(path, dirMode)
		case tar.TypeReg:
			err = createFile(path, fileMode, archive)
		default:
			err = fmt.Errorf("%q is neither a directory nor a regular file", header.Name)
		}
		if err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

// dirModeFor returns the mode of the directories in a cluster whose files have the given mode.
func dirModeFor(fileMode fs.FileMode) fs.FileMode { return fileMode | fileMode>>2&0o111 }

// checkEntryName checks that a path from the stream names a part of a cluster of the version major that has the given
// tablespaces.
func checkEntryName(name string, major int, tablespaces map[string]string) error {
	parts := strings.Split(name, "/")
	valid := filepath.IsLocal(name) && filepath.Clean(name) == name && slices.Contains(clusterTopLevelNames(), parts[0])
	switch {
	case !valid || len(parts) == 1:
	case parts[0] == "pg_replslot":
		valid = false
	case parts[0] == "pg_tblspc":
		valid = len(parts) > 2 && tablespaces[parts[1]] != "" && strings.HasPrefix(parts[2], fmt.Sprintf("PG_%d_", major))
	}
	if !valid {
		return fmt.Errorf("%q is not a path in this member's cluster of version %d", name, major)
	}
	return nil
}

// createFile creates a file that must not exist. It does not sync.
func createFile(path string, mode fs.FileMode, content io.Reader) error {
	file, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, mode)
	if err != nil {
		return err
	}
	_, err = io.Copy(file, content)
	return errors.Join(err, file.Close())
}

// relationPathPattern matches the paths in streamManifest.Relations.
var relationPathPattern = regexp.MustCompile(`^(base|pg_tblspc/\d+/PG_\d+_\d+)/\d+/\d+$`)

// linkRelations links all segments and forks that the standby has of each relation into the new data directory.
func linkRelations(ctx context.Context, l layout, relations map[string]string) error {
	entries, err := listClusterFiles(l.data, l.from, "base")
	if err != nil {
		return err
	}
	files := map[string][]string{} // by relation
	for _, e := range entries {
		if relation, fork := relationOf(e.path); fork != "init" && e.info.Mode().IsRegular() {
			files[relation] = append(files[relation], e.path)
		}
	}
	locations := tablespaceLocations(l.data)
	for to, from := range relations {
		if !relationPathPattern.MatchString(to) {
			return fmt.Errorf("%q is not the path of a relation", to)
		}
		if err := cmp.Or(ctx.Err(), checkEntryName(to, l.to, locations)); err != nil {
			return err
		}
		if !slices.Contains(files[from], from) {
			return fmt.Errorf("%w: it lacks the file %q", feature.ErrNotAtCheckpoint, from)
		}
		for _, file := range files[from] {
			suffix := strings.TrimPrefix(file, from)
			if err := os.Link(filepath.Join(l.data, file), filepath.Join(l.newDir(), to+suffix)); err != nil {
				return err
			}
		}
	}
	return nil
}

// initializeAsStandby runs the new cluster as a standby for a moment, without an upstream. Until then its pg_control is
// that of a stopped primary, and a start as a primary would write WAL that diverges from the real primary's on the same
// timeline.
func (u *Upgrader) initializeAsStandby(ctx context.Context, l layout, p oldClusterInfo, m streamManifest) error {
	if err := datadir.WriteStandbySignal(l.newDir(), ""); err != nil {
		return err
	}
	s, err := u.newSandbox(p, l.work)
	if err != nil {
		return err
	}
	defer s.close()
	if err := s.withTemporaryServer(ctx, l.newCluster(), func(pgsql.Connector) error { return nil }, "-c", "hot_standby=off"); err != nil {
		return err
	}
	control, err := datadir.ReadControl(l.newDir())
	if err == nil && (control.SystemID != m.Result.SystemID || control.State != postgres.ControlShutDownInRecovery) {
		err = fmt.Errorf("the new cluster has the system identifier %s and the state %q, expected a standby of %s",
			control.SystemID, control.State, m.Result.SystemID)
	}
	return err
}

// installSyncedSlots gives the new cluster its permanent logical slots, so that it can be promoted at once. PostgreSQL
// would create them only after their consumers have advanced, which takes 30 s or more. It keeps these up to date like
// its own, and invalidates one if the primary has removed catalog rows that it needs.
//
// It must follow initializeAsStandby, because a server without hot_standby refuses to start with a logical slot.
func installSyncedSlots(l layout, p oldClusterInfo, m streamManifest, fileMode fs.FileMode) error {
	for _, name := range p.SyncedSlots {
		state, ok := m.Slots[name]
		if !ok {
			continue
		}
		dir := filepath.Join(l.newDir(), "pg_replslot", name)
		if err := os.Mkdir(dir, dirModeFor(fileMode)); err != nil {
			return err
		}
		if err := createFile(filepath.Join(dir, "state"), fileMode, bytes.NewReader(state)); err != nil {
			return err
		}
	}
	return nil
}
