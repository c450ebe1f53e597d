package datadir

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/wal"
)

// WalkFiles calls visit with the regular files of each directory in the data directory and its tablespaces. Paths are
// relative to the data directory. It omits the files and directories for which skip returns true, and temporary ones.
func (d *Dir) WalkFiles(skip func(path string) bool, visit func(dir string, files []fs.FileInfo) error) error {
	return d.walkFiles(".", skip, visit)
}

func (d *Dir) walkFiles(dir string, skip func(string) bool, visit func(string, []fs.FileInfo) error) error {
	entries, err := os.ReadDir(d.Join(dir))
	if err != nil {
		return err
	}
	var files []fs.FileInfo
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		holdsNoData := e.Name() == "lost+found" || strings.HasPrefix(e.Name(), "pgsql_tmp")
		if holdsNoData || skip(path) {
			continue
		}
		stat := os.Lstat
		if MayHoldRelations(path) {
			stat = os.Stat
		}
		info, err := stat(d.Join(path))
		switch {
		case errors.Is(err, fs.ErrNotExist):
		case err != nil:
			return err
		case info.Mode().IsRegular():
			files = append(files, info)
		case info.IsDir():
			if err := d.walkFiles(path, skip, visit); err != nil {
				return err
			}
		}
	}
	return visit(dir, files)
}

// MayHoldRelations reports whether a path, relative to the data directory, is in one of the tablespaces.
func MayHoldRelations(path string) bool {
	top, _, _ := strings.Cut(path, "/")
	return top == "global" || top == "base" || top == "pg_tblspc"
}

// DatabaseDir identifies a directory of relation files by OIDs.
type DatabaseDir struct {
	Tablespace string
	Database   string // empty for the shared catalogs
}

// ParseDatabaseDir parses a path that is relative to the data directory whose pg_control is c.
func ParseDatabaseDir(path string, c Control) (_ DatabaseDir, ok bool) {
	const defaultTablespace, globalTablespace = "1663", "1664"
	parts := strings.Split(path, "/")
	last := parts[len(parts)-1]
	isOID := strings.Trim(last, "0123456789") == ""
	switch {
	case path == "global":
		return DatabaseDir{Tablespace: globalTablespace}, true
	case len(parts) == 2 && parts[0] == "base":
		return DatabaseDir{Tablespace: defaultTablespace, Database: last}, isOID
	case len(parts) == 4 && parts[0] == "pg_tblspc":
		return DatabaseDir{Tablespace: parts[1], Database: last}, isOID && parts[2] == c.versionDir()
	}
	return DatabaseDir{}, false
}

// versionDir returns the name of this cluster's directory in a tablespace location.
func (c Control) versionDir() string {
	return fmt.Sprintf("PG_%d_%d", c.CatalogMajor, c.catalogVersion)
}

var relationFilePattern = regexp.MustCompile(`^(t\d+_)?(\d+)(?:_(fsm|vm|init))?(?:\.\d+)?$`)

// RelationFile describes a segment file of a relation.
type RelationFile struct {
	Filenode string
	Fork     string // "fsm", "vm" or "init"; empty for the main fork
	Logged   bool   // it is neither temporary nor unlogged, so the LSNs of its pages are positions in the WAL
}

// ParseRelationFile describes the file name in the database directory dir. ok is false if it belongs to no relation.
func (d *Dir) ParseRelationFile(dir, name string) (_ RelationFile, ok bool) {
	m := relationFilePattern.FindStringSubmatch(name)
	if m == nil {
		return RelationFile{}, false
	}
	temporary, unlogged := m[1] != "", fsutil.Exists(d.Join(dir, m[2]+"_init"))
	return RelationFile{Filenode: m[2], Fork: m[3], Logged: !temporary && !unlogged}, true
}

// FindPageLSN returns the first page LSN that match accepts in a relation file, from the page at the byte offset on. It
// returns 0 if there is none, and ignores pages without an LSN.
func FindPageLSN(ctx context.Context, path string, offset int64, match func(wal.LSN) bool) (wal.LSN, error) {
	const blockSize = 8192
	f, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer func() { _ = f.Close() }()
	buf := make([]byte, 32*blockSize)
	for offset -= offset % blockSize; ctx.Err() == nil; offset += int64(len(buf)) {
		n, err := f.ReadAt(buf, offset)
		for page := buf[:n]; len(page) >= blockSize; page = page[blockSize:] {
			// PageHeaderData.pd_lsn is stored as two halves, the high one first.
			lsn := wal.LSN(binary.NativeEndian.Uint32(page))<<32 | wal.LSN(binary.NativeEndian.Uint32(page[4:]))
			if lsn != 0 && match(lsn) {
				return lsn, nil
			}
		}
		if errors.Is(err, io.EOF) {
			return 0, nil
		}
		if err != nil {
			return 0, err
		}
	}
	return 0, ctx.Err()
}
