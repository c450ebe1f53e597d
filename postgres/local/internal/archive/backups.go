package archive

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/wal"
)

// backupLabel matches the labels that only a backup has: those of pgBackRest and Barman, the timestamp of WAL-G, and the one that
// the remedy of archive_gap names. The default label of pg_basebackup is no evidence, because Patroni and scripts clone with it.
var backupLabel = regexp.MustCompile(`(?m)^LABEL: (pgBackRest backup|Barman backup|\d{4}-\d\d-\d\d [\d:.]+ [+-]\d{4} |backup\b)`)

// hasBackupOnTimeline reports whether a base backup of this server was completed on the timeline. Whatever the tool, a
// primary keeps the history file of its latest backup in pg_wal.
func (a *Archiver) hasBackupOnTimeline(timeline wal.Timeline) bool {
	pattern := fmt.Sprintf("%08X*.backup", uint32(timeline))
	paths, _ := filepath.Glob(filepath.Join(fsutil.GlobEscape(a.dir.Join("pg_wal")), pattern))
	return slices.ContainsFunc(paths, func(path string) bool {
		text, err := os.ReadFile(path)
		return err == nil && backupLabel.Match(text)
	})
}
