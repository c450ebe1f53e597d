package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// externalDir is a directory outside the data directory that belongs to it: a tablespace or an external pg_wal (hazard
// D8). Like the data directory, its copy is staged next to it and swapped in at the end.
type externalDir struct {
	at, new, old string
	option       string
	leftover     bool // at holds files of a data directory that is gone
}

type externalDirs []externalDir

// externalDirsOf determines the external directories of a base backup of the source.
func (s *Server) externalDirsOf(ctx context.Context, from postgres.Source) (externalDirs, error) {
	var dirs []externalDir
	if waldir := s.walDir(); waldir != "" {
		dirs = append(dirs, externalDir{at: waldir, option: "--waldir="})
	}
	locations, err := s.tablespaces(ctx, from)
	if err != nil {
		s.log.WarnContext(ctx, "failed to query the source's tablespaces; any tablespaces are copied to their original paths",
			"source", from.Name, "error", err)
	}
	for _, oid := range slices.Sorted(maps.Keys(locations)) {
		source := locations[oid]
		at := cmp.Or(s.mappedTablespace(source), s.ownLocation(filepath.Join("pg_tblspc", oid)), source)
		dirs = append(dirs, externalDir{at: filepath.Clean(at),
			option: "--tablespace-mapping=" + escapeEquals(source) + "="})
	}
	systemID := from.SystemID
	if systemID == "" {
		systemID, _ = s.marked(systemIDFile)
	}
	return s.planExternalDirs(dirs, systemID)
}

// walDir returns the external directory for pg_wal: the option waldir, or else the target of the member's own pg_wal
// link. It returns "" if there is none.
func (s *Server) walDir() string {
	if dir := optionValue(s.cfg.BasebackupOptions, "waldir"); dir != "" {
		return filepath.Clean(dir)
	}
	return s.ownLocation("pg_wal")
}

// replaces reports whether the plan takes the place of a configured option of pg_basebackup.
func (o externalDirs) replaces(option string) bool {
	return slices.ContainsFunc(o, func(d externalDir) bool { return strings.HasPrefix(option, d.option) })
}

// mappedTablespace returns the location to which the option tablespace-mapping moves a tablespace, or "".
func (s *Server) mappedTablespace(at string) string {
	for _, option := range s.cfg.BasebackupOptions {
		if to, ok := strings.CutPrefix(option, "--tablespace-mapping="+escapeEquals(at)+"="); ok {
			return strings.ReplaceAll(to, `\=`, "=")
		}
	}
	return ""
}

// planExternalDirs chooses the staging paths of the external directories. It rejects a non-empty directory, unless the data
// directory uses it or it is a leftover of this member's data of the cluster systemID. Those are preserved.
func (s *Server) planExternalDirs(dirs []externalDir, systemID string) (externalDirs, error) {
	plan := externalDirs(dirs)
	ours := s.linkTargets()
	for i := range plan {
		d := &plan[i]
		if _, err := fsutil.IsEmptyDir(d.at); err != nil {
			return nil, err
		}
		// An interrupted clone may have left its own directory inside.
		unlinked := !ours[d.at] && !fsutil.HasNoContent(d.at, newInside, oldInside)
		if unlinked && !s.isLeftover(d.at, systemID) {
			return nil, fmt.Errorf(
				"clone target %s is not empty and does not belong to %s: empty it, or choose another directory with the "+
					"basebackup option tablespace-mapping or waldir, or the pgbackrest option tablespace-map", d.at, s.cfg.DataDir)
		}
		if strings.HasPrefix(d.option, "--tablespace") {
			if err := s.checkTablespaceLocation(d.at); err != nil {
				return nil, err
			}
		}
		d.new, d.old = stagingPaths(d.at)
		if unlinked {
			d.old = leftoverName(d.old)
			d.leftover = true
		}
		if !fsutil.Writable(d.at) && (fsutil.Exists(d.at) || !fsutil.Writable(fsutil.NearestExisting(filepath.Dir(d.at)))) {
			return nil, fmt.Errorf(
				"clone target %s is not writable: make the user that runs PostgreSQL its owner", d.at)
		}
	}
	return plan, nil
}

// checkTablespaceLocation rejects a location that holds anything but this member's tablespace. PostgreSQL owns only the
// version directory in it, but a clone replaces the whole location.
func (s *Server) checkTablespaceLocation(location string) error {
	entries, err := os.ReadDir(location)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	dataMajor, _ := readMajor(s.cfg.DataDir) // After an upgrade, it differs from the version of the programs.
	for _, e := range entries {
		name := e.Name()
		isVersionDir := strings.HasPrefix(name, fmt.Sprintf("PG_%d_", s.version)) ||
			strings.HasPrefix(name, fmt.Sprintf("PG_%d_", dataMajor))
		if !isVersionDir && !isReservedName(name) {
			return fmt.Errorf("a clone replaces the whole tablespace location %s, but %s in it is not part of this member's tablespace: move it elsewhere",
				location, name)
		}
	}
	return nil
}

func escapeEquals(path string) string { return strings.ReplaceAll(path, "=", `\=`) }

// tablespaces returns the locations of the source's tablespaces by OID.
func (s *Server) tablespaces(ctx context.Context, from postgres.Source) (map[string]string, error) {
	conn, err := s.connect(ctx, target{host: from.Host, port: from.Port, account: rewind,
		params: map[string]string{"statement_timeout": "5000"}})
	if err != nil {
		return nil, err
	}
	defer pgsql.Close(conn)
	result := conn.ExecParams(ctx, "SELECT oid, pg_tablespace_location(oid) FROM pg_tablespace WHERE pg_tablespace_location(oid) LIKE '/%' ORDER BY 1", nil, nil, nil, nil).Read()
	if result.Err != nil {
		return nil, result.Err
	}
	locations := map[string]string{}
	for _, row := range result.Rows {
		locations[string(row[0])] = filepath.Clean(string(row[1]))
	}
	return locations, nil
}

// linkTargets returns the external directories that the current data directory uses.
func (s *Server) linkTargets() map[string]bool {
	targets := map[string]bool{}
	for _, to := range externalLinks(s.cfg.DataDir) {
		targets[to] = true
		if _, found := s.marked(markClone); found { // a swap was interrupted; see swap
			targets[strings.TrimSuffix(strings.TrimSuffix(to, ".old"), "/"+oldInside)] = true
		}
	}
	return targets
}

// options returns the arguments for pg_basebackup.
func (o externalDirs) options() []string {
	var args []string
	for _, d := range o {
		value := d.new
		if strings.HasPrefix(d.option, "--tablespace") {
			value = escapeEquals(value)
		}
		args = append(args, d.option+value)
	}
	return args
}

// remove deletes the staging directories.
func (o externalDirs) remove() error {
	var err error
	for _, d := range o {
		if d.new != "" {
			err = errors.Join(err, os.RemoveAll(d.new))
		}
	}
	return err
}

// swap installs the staged directories and updates the links in both the new data directory dir and the one that it
// replaces. The caller must have set a marker.
func (o externalDirs) swap(s *Server, dir string) error {
	for _, d := range o {
		err := d.swap(s)
		if err == nil && d.leftover {
			s.log.Warn("preserved leftover files of an earlier data directory", "directory", d.at, "moved_to", d.old)
		}
		if err == nil && dir != s.cfg.DataDir {
			err = relink(s.cfg.DataDir, d.at, d.old)
		}
		if err == nil {
			err = relink(dir, d.new, d.at)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// swap installs the staged directory and preserves the old one.
func (d externalDir) swap(s *Server) error {
	preserved := s.linkTargets()[d.old] // an interrupted swap has already moved the original directory
	if isInside(d.new) {                // it cannot be renamed
		if preserved {
			return overwriteInside(d.at)
		}
		return swapInside(d.at, func() error { return nil })
	}
	gone := d.old
	if preserved {
		gone = d.at
	}
	if err := os.RemoveAll(gone); err != nil {
		return err
	}
	if fsutil.Exists(d.at) {
		if err := os.Rename(d.at, d.old); err != nil {
			return fmt.Errorf("preserve %s: %w", d.at, err)
		}
	}
	if err := os.Rename(d.new, d.at); err != nil {
		return fmt.Errorf("install %s: %w", d.at, err)
	}
	return fsutil.Sync(filepath.Dir(d.at))
}

// relink redirects the links in dataDir that point to from, so that they point to to.
func relink(dataDir, from, to string) error {
	links, err := filepath.Glob(filepath.Join(fsutil.GlobEscape(dataDir), "pg_tblspc", "*"))
	if err != nil {
		return err
	}
	for _, link := range append(links, filepath.Join(dataDir, "pg_wal")) {
		if target, ok := fsutil.LinkTarget(link); !ok || target != from {
			continue
		}
		temp := filepath.Join(filepath.Dir(link), ".relink.tmp")
		if err := errors.Join(fsutil.RemoveFile(temp), os.Symlink(to, temp), os.Rename(temp, link),
			fsutil.Sync(filepath.Dir(link))); err != nil {
			return err
		}
	}
	return nil
}
