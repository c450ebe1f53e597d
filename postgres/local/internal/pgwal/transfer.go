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
// syncs the file, because WAL that a power loss could still remove must not reach a standby.
func (w *Files) ReadRange(from wal.Position, to wal.LSN) (_ []byte, err error) {
	r, err := w.openRange(from, to)
	if err != nil {
		return nil, err
	}
	data := make([]byte, to-r.start)
	_, err = r.file.ReadAt(data, r.offset)
	return data, errors.Join(err, r.file.Sync(), r.file.Close())
}

// AppendRange writes the result of ReadRange to the segment file of a standby whose WAL ends at have. The part before
// have is compared and not written, so existing WAL never changes and WAL that does not continue the standby's own is
// refused.
func (w *Files) AppendRange(from wal.Position, to, have wal.LSN, data []byte) (err error) {
	r, err := w.openRange(from, to)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.file.Close()) }()
	if len(data) != int(to-r.start) {
		return fmt.Errorf("received an unexpected length of %d bytes for the WAL from %v to %v", len(data), r.start, to)
	}
	if have < from.LSN {
		return fmt.Errorf("the local WAL ends at %v, before %v", have, from.LSN)
	}
	existing := make([]byte, min(have, to)-r.start)
	if _, err := r.file.ReadAt(existing, r.offset); err != nil {
		return err
	}
	rest, continues := bytes.CutPrefix(data, existing)
	if !continues {
		return fmt.Errorf("the local WAL differs from the sender's between %v and %v", r.start, min(have, to))
	}
	if _, err := r.file.WriteAt(rest, r.offset+int64(len(existing))); err != nil {
		return err
	}
	return r.file.Sync()
}

// segmentRange is the beginning of a range of WAL in an open segment file.
type segmentRange struct {
	file   *os.File
	start  wal.LSN
	offset int64 // of start in file
}

// openRange opens the range that ReadRange reads. A range must not begin or complete a segment, because only the WAL
// receiver can safely create segment files and their archive status.
func (w *Files) openRange(from wal.Position, to wal.LSN) (segmentRange, error) {
	c, err := datadir.ReadFullControl(w.dir.Path)
	if err != nil {
		return segmentRange{}, fmt.Errorf("%w: %w", postgres.ErrDataDir, err)
	}
	size := wal.LSN(c.SegmentSize)
	if to < from.LSN || to-from.LSN > wal.MaxTransfer {
		return segmentRange{}, fmt.Errorf("invalid range for a WAL transfer: from %v to %v", from.LSN, to)
	}
	if from.LSN%size == 0 || from.LSN/size != to/size {
		return segmentRange{}, fmt.Errorf("the WAL from %v to %v is not inside one segment", from.LSN, to)
	}
	start := from.LSN - min(datadir.PageSize, from.LSN%size)
	file, err := os.OpenFile(w.dir.WALFile(wal.SegmentName(from.Timeline, start, c.SegmentSize)), os.O_RDWR, 0)
	return segmentRange{file: file, start: start, offset: int64(start % size)}, err
}
