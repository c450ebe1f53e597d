package timelines

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"strings"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/wal"
)

// LabelNextPromotion makes the history file that the next promotion creates contain the promotion ID id, which
// distinguishes it from another promotion to the same timeline number. An empty id removes an ID that was set earlier.
//
// PostgreSQL creates that file from a copy of the parent's, before it writes any WAL on the new timeline. A comment at the
// end of the parent's file is therefore inherited atomically: after any crash, the timeline has its identity or does not
// exist. The server may still switch to any timeline from current on, so all of them get the comment.
func LabelNextPromotion(dir *datadir.Dir, current wal.Timeline, id string) error {
	for tl := LatestInWALDir(dir, current); tl >= max(current, 1); tl-- {
		if err := writePromotionID(dir, tl, id); err != nil {
			return err
		}
	}
	return nil
}

func writePromotionID(dir *datadir.Dir, tl wal.Timeline, id string) error {
	path := historyPath(dir, tl)
	old, err := os.ReadFile(path)
	switch missing := errors.Is(err, fs.ErrNotExist); {
	case missing && tl == 1: // Timeline 1 needs no history file, but PostgreSQL copies it if there is one.
	case missing, string(old) == wal.SkippedTimelineHistory:
		return nil
	case err != nil:
		return err
	}
	content := string(old)
	lastLine := strings.LastIndexByte(strings.TrimSuffix(content, "\n"), '\n') + 1
	if strings.HasPrefix(content[lastLine:], wal.PromotionCommentPrefix) {
		content = content[:lastLine]
	}
	if id != "" {
		if content != "" && !strings.HasSuffix(content, "\n") {
			content += "\n"
		}
		content += wal.PromotionCommentLine(id)
	}
	switch content {
	case string(old):
		return nil
	case "":
		return atomicfile.Remove(path)
	}
	_, err = atomicfile.WriteIfChanged(path, []byte(content), dir.FileMode())
	return err
}

// MarkAsRestored makes a timeline count as wal.History.Restored, although PostgreSQL has begun it without a recovery target.
// It replaces the reason of the last entry in the history file, which must not have left the data directory yet.
func MarkAsRestored(dir *datadir.Dir, tl wal.Timeline) error {
	path := historyPath(dir, tl)
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	beforeReason := content[:bytes.LastIndexByte(content, '\t')+1]
	return atomicfile.Write(path, append(beforeReason, "restored to a recovery target\n"...), dir.FileMode())
}

// hasPromotionID reports whether the timeline of f has a promotion ID, which means that a member of the cluster created it.
func hasPromotionID(f wal.HistoryFile) bool {
	h, err := wal.ParseHistory(f.Timeline, []byte(f.Content))
	return err == nil && h.PromotionID(f.Timeline) != ""
}
