package pgwal

import (
	"context"
	"encoding/binary"

	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/wal"
)

// FindEndFromTail implements local.Server.WALEndFromTail, which documents it.
func (w *Files) FindEndFromTail(ctx context.Context) (wal.Position, error) {
	return w.findEnd(ctx, w.scanTailToEnd)
}

// scanTailToEnd is like scanToEnd, but skips the segments before the last one in which a complete record begins.
func (w *Files) scanTailToEnd(ctx context.Context, c datadir.Control, t wal.Timeline, start wal.LSN, have map[uint64]bool) (wal.LSN,
	error) {
	size := wal.LSN(c.SegmentSize)
	last := start - start%size
	for have[uint64((last+size)/size)] {
		header, err := fsutil.ReadAt(w.dir.WALFile(t.SegmentName(last+size, c.SegmentSize)), 0, datadir.PageHeaderSize)
		if err != nil {
			return 0, err
		}
		if !isWrittenPage(header, last+size) {
			break
		}
		last += size
	}
	// A record can span the last segments. If it spans more than two, reading everything is simplest.
	for _, from := range []wal.LSN{last, last - size} {
		if from <= start {
			break
		}
		if end, err := w.scanToEnd(ctx, c, t, from, have); err == nil && end > from {
			return end, nil
		}
	}
	return w.scanToEnd(ctx, c, t, start, have)
}

// isWrittenPage reports whether header belongs to the WAL page at the given position. A page that was not written
// holds zeros, or its address from before the segment was recycled.
func isWrittenPage(header []byte, at wal.LSN) bool {
	const pageAddrOffset = 8 // XLogPageHeaderData.xlp_pageaddr
	return wal.LSN(binary.NativeEndian.Uint64(header[pageAddrOffset:])) == at
}
