package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// LinksFile is the file in StateDir that records the external directories of the data directory. It lets a clone
// restore the member's layout, and recognize the member's own leftovers, after the data directory was emptied.
const LinksFile = "links.json"

// ExternalLinks returns the targets of pg_wal and of the tablespace links of the data directory dir, by the link's
// path relative to dir. Relative links that stay inside dir are left out.
func ExternalLinks(dir string) map[string]string {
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

// RecordedExternalLinks reads LinksFile. The result is never nil.
func (d *Dir) RecordedExternalLinks() map[string]string {
	var links map[string]string
	if fsutil.ReadJSON(filepath.Join(d.StateDir, LinksFile), &links) != nil || links == nil {
		return map[string]string{}
	}
	return links
}

// IsLinkedByRunningServer reports whether the data directory of a running postmaster links to dir. A postmaster's working
// directory is its data directory.
func IsLinkedByRunningServer(dir string) bool {
	pidFiles, _ := filepath.Glob("/proc/[0-9]*/cwd/postmaster.pid")
	return slices.ContainsFunc(pidFiles, func(pidFile string) bool {
		dataDir, ok := fsutil.LinkTarget(filepath.Dir(pidFile))
		return ok && ExternalLinkTargets(dataDir)[dir]
	})
}

// RetargetLinks redirects the links in dataDir that point to from, so that they point to to.
func RetargetLinks(dataDir, from, to string) error {
	links, err := filepath.Glob(filepath.Join(fsutil.GlobEscape(dataDir), "pg_tblspc", "*"))
	if err != nil {
		return err
	}
	for _, link := range append(links, filepath.Join(dataDir, "pg_wal")) {
		if target, ok := fsutil.LinkTarget(link); !ok || target != from {
			continue
		}
		temp := filepath.Join(filepath.Dir(link), ".relink.tmp")
		if err := errors.Join(atomicfile.Remove(temp), os.Symlink(to, temp), os.Rename(temp, link),
			atomicfile.Sync(filepath.Dir(link))); err != nil {
			return err
		}
	}
	return nil
}

// ExternalLinkTargets returns the external directories that a data directory links to.
func ExternalLinkTargets(dir string) map[string]bool {
	all := map[string]bool{}
	for _, to := range ExternalLinks(dir) {
		all[to] = true
	}
	return all
}
