// Package walrecord reads the records of WAL segments, and decodes the few kinds that pgregent needs. The format is that of
// xlogrecord.h and xlog_internal.h in the PostgreSQL source, which is the same in all supported versions.
//
// Unlike pg_waldump, a Reader follows timeline switches, needs only a few segments at a time, and does not depend on the
// programs of the version that wrote the WAL.
package walrecord

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/wal"
)

// ErrInvalid reports that there is no valid record at the current position. The WAL ends there, or is damaged.
var ErrInvalid = errors.New("invalid WAL record")

// Offsets in the header of a page and of a record.
const (
	pageFlagsOffset     = 2
	pageAddressOffset   = 8
	pageRemainderOffset = 16
	pageSizeOffset      = 36 // only on the first page of a segment

	xidOffset      = 4
	previousOffset = 8
	infoOffset     = 16
	managerOffset  = 17
	crcOffset      = 20
	headerSize     = 24
)

// Flags of a page.
const (
	pageContinuesRecord = 0x0001 // XLP_FIRST_IS_CONTRECORD
	pageReplacesRecord  = 0x0008 // XLP_FIRST_IS_OVERWRITE_CONTRECORD: a crash has left the previous record incomplete
)

// readSize is how much of a segment is read at a time. It divides every segment size.
const readSize = 1 << 20

var (
	order      = binary.NativeEndian
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// Reader reads records in order.
type Reader struct {
	segmentSize wal.LSN
	limit       wal.LSN
	locate      func(segment wal.LSN) (path string, err error)

	next     wal.LSN // the first byte that has not been read
	previous wal.LSN // where the last record begins, or 0 before the first
	record   []byte

	chunk      []byte
	chunkStart wal.LSN
}

// NewReader returns a Reader for the records that begin in the segment of from or later, and end at or before limit. locate
// returns the file of the segment that begins at the given position. It is called in ascending order, and more than once
// for a segment.
func NewReader(from, limit wal.LSN, segmentSize uint64, locate func(segment wal.LSN) (string, error)) *Reader {
	size := wal.LSN(segmentSize)
	return &Reader{segmentSize: size, limit: limit, locate: locate, next: from - from%size}
}

// Clone returns an independent Reader at the same position. The last record of r stays valid.
func (r *Reader) Clone() *Reader {
	clone := *r
	clone.record = nil
	return &clone
}

// Next returns the next record, which is valid until the following call. It returns io.EOF at the limit. The Reader must not
// be used after an error.
func (r *Reader) Next() (Record, error) {
	r.record = r.record[:0]
	var start wal.LSN
	length := 0
	for length == 0 || len(r.record) < length {
		if r.next >= r.limit {
			return Record{}, io.EOF
		}
		rest, err := r.restOfPage()
		if err != nil {
			return Record{}, err
		}
		if len(rest) == datadir.PageSize {
			if order.Uint16(rest[pageFlagsOffset:])&pageReplacesRecord != 0 {
				r.record, length = r.record[:0], 0
			}
			if err := r.enterPage(rest, length-len(r.record)); err != nil {
				return Record{}, err
			}
			continue
		}
		if length == 0 {
			start, length = r.next, int(order.Uint32(rest))
			if length < headerSize {
				return Record{}, fmt.Errorf("%w at %v: the length is %d", ErrInvalid, start, length)
			}
		}
		n := min(len(rest), length-len(r.record))
		r.record = append(r.record, rest[:n]...)
		r.next += align(n)
	}
	isLinked := r.previous == 0 || wal.LSN(order.Uint64(r.record[previousOffset:])) == r.previous
	if !isLinked || checksum(r.record) != order.Uint32(r.record[crcOffset:]) {
		return Record{}, fmt.Errorf("%w at %v: the checksum or the link to the previous record is wrong", ErrInvalid, start)
	}
	record := Record{Start: start, content: r.record, segmentSize: r.segmentSize}
	if record.is(managerXLog, xlogSwitch) {
		r.next = (r.next + r.segmentSize - 1) / r.segmentSize * r.segmentSize
	}
	if r.next > r.limit {
		return Record{}, io.EOF
	}
	r.previous, record.End = start, r.next
	return record, nil
}

// enterPage checks and skips the header of a page. missing is how many bytes the current record lacks. Before the first record,
// it also skips the end of one that began in an earlier segment.
func (r *Reader) enterPage(page []byte, missing int) error {
	remainder := 0
	if order.Uint16(page[pageFlagsOffset:])&pageContinuesRecord != 0 {
		remainder = int(order.Uint32(page[pageRemainderOffset:]))
	}
	isBeforeFirst := r.previous == 0 && missing == 0
	isExpected := isBeforeFirst || remainder == missing
	if wal.LSN(order.Uint64(page[pageAddressOffset:])) != r.next || !isExpected {
		return fmt.Errorf("%w at %v: the page header is wrong", ErrInvalid, r.next)
	}
	header := datadir.HeaderSizeOfPage(r.next, r.segmentSize)
	if size := order.Uint32(page[pageSizeOffset:]); header == datadir.SegmentHeaderSize && size != datadir.PageSize {
		return fmt.Errorf("the WAL at %v was written with a wal_block_size of %d bytes: only %d is supported", r.next, size,
			datadir.PageSize)
	}
	r.next += header
	if isBeforeFirst {
		r.next += min(align(remainder), datadir.PageSize-header)
	}
	return nil
}

// restOfPage returns the bytes from r.next to the end of its page.
func (r *Reader) restOfPage() ([]byte, error) {
	if start := r.next - r.next%readSize; r.chunk == nil || start != r.chunkStart {
		if err := r.readChunk(start); err != nil {
			return nil, err
		}
	}
	offset := r.next - r.chunkStart
	return r.chunk[offset : offset-offset%datadir.PageSize+datadir.PageSize], nil
}

func (r *Reader) readChunk(start wal.LSN) error {
	path, err := r.locate(start - start%r.segmentSize)
	if err != nil {
		return err
	}
	r.chunk, err = fsutil.ReadAt(path, int64(start%r.segmentSize), readSize) // A clone may share the previous buffer.
	r.chunkStart = start
	if errors.Is(err, io.EOF) {
		return fmt.Errorf("%w at %v: the segment is truncated", ErrInvalid, start)
	}
	return err
}

func align(n int) wal.LSN { return wal.LSN(n+7) &^ 7 }

// checksum computes the CRC of a record, which covers its header last.
func checksum(record []byte) uint32 {
	return crc32.Update(crc32.Checksum(record[headerSize:], castagnoli), castagnoli, record[:crcOffset])
}
