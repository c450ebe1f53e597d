package pgwal

import (
	"bytes"
	"errors"
	"fmt"
	"os"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/wal"
)

// ReadRange returns the WAL between from and to, preceded by up to one page that the standby must already have. It
// syncs the files, because WAL that a power loss could still remove must not reach a standby.
func (w *Files) ReadRange(from wal.Position, to wal.LSN) ([]byte, error) {
	if err := w.dir.CheckStopped(); err != nil {
		return nil, err
	}
	r, err := w.rangeWithOverlap(from, to)
	if err != nil {
		return nil, err
	}
	data := make([]byte, to-r.start)
	return data, w.syncedIO(r, data, (*os.File).ReadAt)
}

// AppendRange writes the result of ReadRange to the segment files of a standby whose WAL ends at have. The part before
// have is compared and not written, so existing WAL never changes and WAL of another lineage is refused.
//
// It creates no segment files, because that could race with the server recycling one to the same name. A standby
// normally has recycled segments ahead of its position.
func (w *Files) AppendRange(from wal.Position, to, have wal.LSN, data []byte) error {
	r, err := w.rangeWithOverlap(from, to)
	if err != nil {
		return err
	}
	if len(data) != int(to-r.start) {
		return fmt.Errorf("got %d bytes for the WAL from %v to %v", len(data), r.start, to)
	}
	if have < from.LSN {
		return fmt.Errorf("the local WAL ends at %v, before %v", have, from.LSN)
	}
	existing := make([]byte, min(have, to)-r.start)
	if err := w.syncedIO(r, existing, (*os.File).ReadAt); err != nil {
		return err
	}
	if !bytes.HasPrefix(data, existing) {
		return fmt.Errorf("the local WAL differs from the sender's between %v and %v", r.start, min(have, to))
	}
	r.start += wal.LSN(len(existing))
	return w.syncedIO(r, data[len(existing):], (*os.File).WriteAt)
}

// walRange is the beginning of a range of bytes in the segment files of one timeline.
type walRange struct {
	timeline    wal.Timeline
	start       wal.LSN
	segmentSize uint64
}

// rangeWithOverlap returns the range that ReadRange reads. The overlap stays within one segment, because the previous
// one may belong to another timeline.
func (w *Files) rangeWithOverlap(from wal.Position, to wal.LSN) (walRange, error) {
	if from.LSN == 0 || to < from.LSN || to-from.LSN > wal.MaxTransfer {
		return walRange{}, fmt.Errorf("cannot transfer the WAL from %v to %v", from.LSN, to)
	}
	c, err := datadir.ReadFullControl(w.dir.Path)
	if err != nil {
		return walRange{}, fmt.Errorf("%w: %w", postgres.ErrDataDir, err)
	}
	overlap := min(datadir.PageSize, (from.LSN-1)%wal.LSN(c.SegmentSize)+1)
	return walRange{timeline: from.Timeline, start: from.LSN - overlap, segmentSize: c.SegmentSize}, nil
}

// syncedIO reads or writes data at r, one segment file at a time, and syncs each file.
func (w *Files) syncedIO(r walRange, data []byte, readOrWrite func(*os.File, []byte, int64) (int, error)) error {
	for at := r.start; len(data) > 0; {
		f, err := os.OpenFile(w.dir.WALFile(wal.SegmentName(r.timeline, at, r.segmentSize)), os.O_RDWR, 0)
		if err != nil {
			return err
		}
		offset := uint64(at) % r.segmentSize
		n, err := readOrWrite(f, data[:min(uint64(len(data)), r.segmentSize-offset)], int64(offset))
		if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
			return err
		}
		at += wal.LSN(n)
		data = data[n:]
	}
	return nil
}
