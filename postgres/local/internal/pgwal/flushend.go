package pgwal

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/wal"
)

// FlushedWALEnd implements local.Server.FlushedWALEnd, which documents it.
func (w *Files) FlushedWALEnd(ctx context.Context, end wal.Position) (_ wal.LSN, err error) {
	defer fsutil.WrapError(&err, "find the end of flushed WAL")
	c, err := datadir.ReadFullControl(w.dir.Path)
	if err != nil {
		return 0, fmt.Errorf("%w: %w", postgres.ErrDataDir, err)
	}
	return endOfPartialRecord(ctx, end.LSN, func(at wal.LSN, n int) ([]byte, error) {
		file := w.dir.WALFile(end.Timeline.SegmentName(at, c.SegmentSize))
		return fsutil.ReadAt(file, int64(uint64(at)%c.SegmentSize), n)
	})
}

// endOfPartialRecord follows the pages of the incomplete record that begins at end. read returns n bytes of WAL.
func endOfPartialRecord(ctx context.Context, end wal.LSN, read func(at wal.LSN, n int) ([]byte, error)) (wal.LSN, error) {
	const lengthSize = 4 // XLogRecord.xl_tot_len
	page := end
	if end%datadir.PageSize != 0 {
		length, err := read(end, lengthSize)
		if err != nil {
			return 0, err
		}
		if binary.NativeEndian.Uint32(length) == 0 {
			return end, nil // No record begins here.
		}
		page = end - end%datadir.PageSize + datadir.PageSize
	}
	for ; ctx.Err() == nil; page += datadir.PageSize {
		header, err := read(page, datadir.PageHeaderSize)
		if errors.Is(err, fs.ErrNotExist) {
			return page, nil
		}
		if err != nil {
			return 0, err
		}
		if !isWrittenPage(header, page) {
			return page, nil
		}
	}
	return 0, ctx.Err()
}
