package pgwal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/timelines"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Segments is the WAL along one timeline history, across segment files.
type Segments struct {
	dir     *datadir.Dir
	history wal.History
	size    wal.LSN
}

// Along returns the WAL along a timeline history.
func (w *Files) Along(h wal.History) (Segments, error) {
	c, err := datadir.ReadFullControl(w.dir.Path)
	return Segments{dir: w.dir, history: h, size: wal.LSN(c.SegmentSize)}, err
}

// path returns the file that PostgreSQL reads a position from. A segment with a timeline switch belongs to the later
// timeline, whose file begins with a copy of the earlier one's.
func (s Segments) path(at wal.LSN) string {
	lastByte := at - at%s.size + s.size - 1
	return s.dir.WALFile(timelines.At(s.history, lastByte).SegmentName(at, uint64(s.size)))
}

// eachFile calls f for the part of data, which begins at the given position, that lies in each file. It syncs the files.
func (s Segments) eachFile(at wal.LSN, data []byte, flag int, f func(*os.File, []byte, int64) (int, error)) error {
	for len(data) > 0 {
		file, err := os.OpenFile(s.path(at), os.O_RDWR|flag, s.dir.FileMode())
		if err != nil {
			return err
		}
		n, err := f(file, data[:min(wal.LSN(len(data)), s.size-at%s.size)], int64(at%s.size))
		if err := errors.Join(err, file.Sync(), file.Close()); err != nil {
			return err
		}
		at, data = at+wal.LSN(n), data[n:]
	}
	return nil
}

// Read returns the WAL between from and to. It makes it durable, because WAL that a power loss could still remove must not
// reach a standby.
func (s Segments) Read(from, to wal.LSN) ([]byte, error) {
	data := make([]byte, to-from)
	return data, s.eachFile(from, data, 0, (*os.File).ReadAt)
}

// Append durably writes data, which begins at start, to a standby whose own WAL ends at have. The part before have is
// compared and not written, so existing WAL never changes and WAL that does not continue the standby's own is refused.
func (s Segments) Append(own Segments, start, have wal.LSN, data []byte) error {
	existing, err := own.Read(start, have)
	if err != nil {
		return err
	}
	rest, continues := bytes.CutPrefix(data, existing)
	if !continues {
		return fmt.Errorf("the local WAL differs from the sender's between %v and %v", start, have)
	}
	if s.path(have) != own.path(have) { // The file of the new timeline must also have the beginning of the segment.
		if existing, err = own.Read(have-have%s.size, have); err != nil {
			return err
		}
		have, rest = have-have%s.size, append(existing, rest...)
	}
	err = s.eachFile(have, rest, os.O_CREATE, func(file *os.File, part []byte, offset int64) (int, error) {
		if err := file.Truncate(int64(s.size)); err != nil {
			return 0, err
		}
		return file.WriteAt(part, offset)
	})
	return errors.Join(err, atomicfile.Sync(s.dir.Join("pg_wal")))
}

// HasRecord reports whether the record after the position replayed is complete in WAL that ends at end.
func (s Segments) HasRecord(replayed, end wal.LSN) (bool, error) {
	const lengthSize = 4 // XLogRecord.xl_tot_len
	switch {
	case replayed >= end:
		return false, nil
	case replayed%datadir.PageSize == 0:
		replayed += datadir.HeaderSizeOfPage(replayed, s.size)
	}
	length, err := s.Read(replayed, replayed+lengthSize)
	return replayed.RecordEnd(uint64(binary.NativeEndian.Uint32(length)), uint64(s.size)) <= end, err
}
