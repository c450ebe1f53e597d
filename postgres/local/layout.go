package local

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/wal"
)

// linksFile is the file in StateDir that records the external directories of the data directory. It lets a clone
// restore the member's layout, and recognize the member's own leftovers, after the data directory was emptied.
const linksFile = "links.json"

// externalLinks returns the targets of pg_wal and of the tablespace links of the data directory dir, by the link's
// path relative to dir. Relative links that stay inside dir are left out.
func externalLinks(dir string) map[string]string {
	names := []string{"pg_wal"}
	for _, oid := range fsutil.SymlinksIn(filepath.Join(dir, "pg_tblspc")) {
		names = append(names, filepath.Join("pg_tblspc", oid))
	}
	links := map[string]string{}
	for _, name := range names {
		if target, ok := fsutil.LinkTarget(filepath.Join(dir, name)); ok && !strings.HasPrefix(target, dir+"/") {
			links[name] = target
		}
	}
	return links
}

// recordLinks updates linksFile from a complete data directory. Only readFiles calls it, one call at a time.
func (s *Server) recordLinks() {
	links := externalLinks(s.cfg.DataDir)
	if s.files.links == nil {
		s.files.links = s.recordedLinks()
	}
	// A data directory that is being deleted must not erase the record.
	intact := fsutil.Exists(s.data("pg_wal")) && fsutil.Exists(s.data("pg_tblspc"))
	if maps.Equal(links, s.files.links) || !intact {
		return
	}
	content, _ := json.Marshal(links)
	if err := s.writeStateFile(linksFile, content); err != nil {
		s.log.Debug("failed to record the external directories", "error", err)
		return
	}
	s.files.links = links
}

// recordedLinks reads linksFile. The result is never nil.
func (s *Server) recordedLinks() map[string]string {
	var links map[string]string
	content, err := os.ReadFile(filepath.Join(s.cfg.StateDir, linksFile))
	if err != nil || json.Unmarshal(content, &links) != nil || links == nil {
		return map[string]string{}
	}
	return links
}

// ownLocation returns the external directory where this member keeps pg_wal or pg_tblspc/OID, or "" if it has none.
func (s *Server) ownLocation(name string) string {
	_, swapping := s.marked(markClone)
	if fsutil.Exists(s.data(name)) && !swapping {
		return externalLinks(s.cfg.DataDir)[name]
	}
	// The link is gone, or an interrupted clone has pointed it at the preserved copy.
	if target := s.recordedLinks()[name]; fsutil.Exists(target) || swapping {
		return target
	}
	return ""
}

// isLeftover reports whether the directory dir, to which the data directory has no link, holds files of an earlier
// data directory of this member.
func (s *Server) isLeftover(dir, systemID string) bool {
	recorded := slices.Contains(slices.Collect(maps.Values(s.recordedLinks())), dir)
	ownWAL := dir == s.walDir() && holdsWALOf(dir, systemID)
	return (recorded || ownWAL) && !usedByRunningServer(dir)
}

// holdsWALOf reports whether dir holds a WAL segment of the cluster with the given system identifier.
func holdsWALOf(dir, systemID string) bool {
	entries, _ := os.ReadDir(dir)
	return slices.ContainsFunc(entries, func(e os.DirEntry) bool {
		if _, _, err := wal.ParseSegmentName(e.Name(), 1<<20); err != nil {
			return false
		}
		// The system identifier follows the standard header on the first page (XLogLongPageHeaderData).
		header, err := fsutil.ReadHead(filepath.Join(dir, e.Name()), segmentHeader)
		return err == nil && len(header) == segmentHeader &&
			strconv.FormatUint(binary.NativeEndian.Uint64(header[pageHeader:]), 10) == systemID
	})
}

// usedByRunningServer reports whether the data directory of a running postmaster links to dir. A postmaster's working
// directory is its data directory.
func usedByRunningServer(dir string) bool {
	pidFiles, _ := filepath.Glob("/proc/[0-9]*/cwd/postmaster.pid")
	return slices.ContainsFunc(pidFiles, func(pidFile string) bool {
		dataDir, ok := fsutil.LinkTarget(filepath.Dir(pidFile))
		return ok && externalTargets(dataDir)[dir]
	})
}

// leftoverName returns the name under which a leftover directory is preserved, given the usual name old. An existing
// directory of that name belongs to the preserved data directory, and is not replaced.
func leftoverName(old string) string {
	if !fsutil.Exists(old) || filepath.Base(old) == oldInside {
		return old
	}
	return old + "-" + time.Now().UTC().Format("20060102T150405.000Z")
}

// restoreWALLink moves the pg_wal directory that a script created to location, and links to it. It does nothing if the
// script made a link itself, or if location is not empty.
func (s *Server) restoreWALLink(location string) error {
	pgWAL := s.data("pg_wal")
	if location == "" || fsutil.IsSymlink(pgWAL) {
		return nil
	}
	if !fsutil.HasNoContent(location) {
		s.log.Warn("pg_wal stays in the data directory because its former location is not empty", "location", location)
		return nil
	}
	if err := fsutil.MoveAndLink(pgWAL, location); err != nil {
		return fmt.Errorf("move pg_wal to %s: %w", location, err)
	}
	return nil
}

// relocatedDirs returns the names of the directories in the data directory that are links or mount points.
func (s *Server) relocatedDirs() []string {
	entries, _ := os.ReadDir(s.cfg.DataDir)
	var names []string
	for _, e := range entries {
		path := s.data(e.Name())
		if info, err := os.Stat(path); err == nil && info.IsDir() && (fsutil.IsSymlink(path) || fsutil.IsMountPoint(path)) {
			names = append(names, e.Name())
		}
	}
	return names
}

// warnOfLostLinks logs the directories that were relocated before a clone and no longer are.
func (s *Server) warnOfLostLinks(before []string) {
	after := s.relocatedDirs()
	lost := slices.DeleteFunc(before, func(name string) bool { return slices.Contains(after, name) })
	if len(lost) > 0 {
		s.log.Warn("links or mount points in the data directory were not recreated by the clone", "names", lost)
	}
}
