package archive

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/wal"
)

// hasBackupOnTimeline reports whether a base backup of this server was completed on the timeline. Whatever the tool, a
// primary keeps the history file of its latest backup in pg_wal. A clone does not count, because nothing can be
// restored from it.
func (a *Archiver) hasBackupOnTimeline(timeline wal.Timeline) bool {
	pattern := fmt.Sprintf("%08X*.backup", uint32(timeline))
	paths, _ := filepath.Glob(filepath.Join(fsutil.GlobEscape(a.dir.Join("pg_wal")), pattern))
	return slices.ContainsFunc(paths, func(path string) bool {
		text, err := os.ReadFile(path)
		_, label, hasLabel := strings.Cut(string(text), "\nLABEL: ")
		isReadable := err == nil && hasLabel
		return isReadable && !strings.HasPrefix(label, datadir.CloneBackupLabel)
	})
}
