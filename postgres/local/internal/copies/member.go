package copies

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/local/internal/timelines"
	"github.com/pgregent/pgregent/postgres/wal"
)

// maxHistorySize is the size in bytes beyond which a branch omits its older history files. Each file repeats all earlier ones, so
// their total grows with the square of the number of timelines. A short history keeps all files, because earlier releases need them.
const maxHistorySize = 64 << 10

// CurrentBranch implements feature.Copier. It reads files, so the server need not be running. A standby's branch ends in the
// newest timeline that it has received.
func (c *Copier) CurrentBranch(context.Context) (_ backup.Branch, err error) {
	defer fsutil.WrapError(&err, "determine the current branch")
	control, err := datadir.ReadFullControl(c.Dir.Path)
	if err != nil {
		return backup.Branch{}, err
	}
	b := backup.Branch{SystemID: control.SystemID}
	tip := wal.HistoryFile{Timeline: max(timelines.LatestInControl(control), control.ReceivedHistory.Tip)}
	if tip.Timeline == 1 {
		return b, nil
	}
	content, err := os.ReadFile(c.Dir.WALFile(tip.Timeline.HistoryFileName()))
	if err != nil {
		return backup.Branch{}, err
	}
	tip.Content = string(content)
	derived := timelines.AncestorHistoryFiles(tip)
	size := 0
	for _, timeline := range slices.Backward(slices.Sorted(maps.Keys(derived))) {
		content, err := os.ReadFile(c.Dir.WALFile(timeline.HistoryFileName()))
		if errors.Is(err, fs.ErrNotExist) { // A clone may have only the latest file.
			content, err = []byte(derived[timeline]), nil
		}
		if err != nil {
			return backup.Branch{}, err
		}
		if size += len(content); size > maxHistorySize && timeline != tip.Timeline {
			break
		}
		if len(content) > 0 {
			b.HistoryFiles = append(b.HistoryFiles, wal.HistoryFile{Timeline: timeline, Content: string(content)})
		}
	}
	slices.Reverse(b.HistoryFiles)
	return b, nil
}

// allHistoryFiles returns the contents of a branch's history files, including those that it omits.
func allHistoryFiles(b backup.Branch) map[wal.Timeline]string {
	if len(b.HistoryFiles) == 0 {
		return nil
	}
	all := timelines.AncestorHistoryFiles(b.HistoryFiles[len(b.HistoryFiles)-1])
	for _, file := range b.HistoryFiles {
		all[file.Timeline] = file.Content
	}
	maps.DeleteFunc(all, func(_ wal.Timeline, content string) bool { return content == "" }) // Timeline 1 has no file.
	return all
}

const (
	// markSQL assigns a transaction ID, without which no commit record is written.
	markSQL = `SELECT (extract(epoch FROM clock_timestamp()) * 1000000)::bigint FROM pg_current_xact_id()`
	// switchSQL returns a position in the segment that is completed. If another session has just switched, pg_switch_wal returns
	// the start of the next one.
	switchSQL = `SELECT lsn - (mod(lsn - '0/0', pg_size_bytes(current_setting('wal_segment_size'))) = 0)::int FROM pg_switch_wal() AS lsn`
)

// MarkWAL implements feature.Copier. The position follows the commit in the segment that is completed, and the time precedes
// that in the commit record by some microseconds. The commit does not wait for standbys.
func (c *Copier) MarkWAL(ctx context.Context) (_ wal.Position, _ time.Time, err error) {
	defer fsutil.WrapError(&err, "mark the WAL")
	ctx, cancel := context.WithTimeout(ctx, pgclient.QueryTimeout)
	defer cancel()
	conn, err := c.Client.ConnectLocal(ctx, pgsql.StatementTimeoutFor(ctx))
	if err != nil {
		return wal.Position{}, time.Time{}, err
	}
	defer pgsql.Close(conn)
	var values [3]string
	for i, sql := range []string{markSQL, switchSQL, "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)"} {
		if values[i], err = pgsql.QueryText(ctx, conn, sql); err != nil {
			return wal.Position{}, time.Time{}, err
		}
	}
	micros, timeErr := strconv.ParseInt(values[0], 10, 64)
	lsn, lsnErr := wal.ParseLSN(values[1])
	timeline, timelineErr := strconv.ParseUint(values[2], 16, 32)
	if err := errors.Join(timeErr, lsnErr, timelineErr); err != nil {
		return wal.Position{}, time.Time{}, fmt.Errorf("unexpected result: %w", err)
	}
	return wal.Position{Timeline: wal.Timeline(timeline), LSN: lsn}, time.UnixMicro(micros).UTC(), nil
}
