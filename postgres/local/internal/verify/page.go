package verify

import (
	"bytes"
	"encoding/binary"

	"github.com/pgregent/pgregent/postgres/wal"
)

// Sizes in bytes, from "Database Page Layout" in the PostgreSQL manual.
const (
	pageSize        = 8192
	lsnSize         = 8
	pageHeaderSize  = 24
	linePointerSize = 4
	tupleHeaderSize = 23
)

// page is a block of a relation. A block beyond the end of its file is represented by zeros, like one that was never written.
type page [pageSize]byte

// parseLSN decodes pd_lsn, which is stored as two halves, the high one first.
func parseLSN(b []byte) wal.LSN {
	return wal.LSN(binary.NativeEndian.Uint32(b))<<32 | wal.LSN(binary.NativeEndian.Uint32(b[4:]))
}

func (p *page) uint16At(offset int) int { return int(binary.NativeEndian.Uint16(p[offset:])) }
func (p *page) lsn() wal.LSN            { return parseLSN(p[:]) }
func (p *page) lower() int              { return p.uint16At(12) }
func (p *page) upper() int              { return p.uint16At(14) }
func (p *page) special() int            { return p.uint16At(16) }
func (p *page) isNew() bool             { return p.upper() == 0 }

// isValid reports whether the page has a plausible header and, if checksums are on, the checksum for the given block.
func (p *page) isValid(block uint32, checksums bool) bool {
	if p.isNew() {
		return *p == page{}
	}
	ordered := p.lower() <= p.upper() && p.upper() <= p.special()
	if !ordered || p.special() > pageSize {
		return false
	}
	return !checksums || p.uint16At(checksumOffset) == p.checksum(block)
}

// isOutdatedBy reports whether other is a later version of p that differs in more than hint bits. Both must be valid.
func (p *page) isOutdatedBy(other *page) bool {
	switch {
	case p.lsn() >= other.lsn():
		return false
	case p.isNew():
		return other.lower() > pageHeaderSize
	case p.lower() != other.lower() || p.upper() != other.upper():
		return true
	case p.special() < pageSize:
		// The page belongs to an index or a sequence. Each index method has its own unlogged hints, so an index page
		// counts as changed only if its amount of content differs, which was checked above. A sequence has no hints.
		return p.isSequence()
	}
	for at := pageHeaderSize; at+linePointerSize <= p.lower(); at += linePointerSize {
		if !isSameTuple(p.tuple(at), other.tuple(at)) {
			return true
		}
	}
	return false
}

func (p *page) isSequence() bool {
	const magic, special = 0x1717, pageSize - 8
	return p.special() == special && binary.NativeEndian.Uint64(p[special:]) == magic
}

// tuple returns the heap tuple of the line pointer at the given offset, or nil if it has none.
func (p *page) tuple(linePointer int) []byte {
	bits := binary.NativeEndian.Uint32(p[linePointer:])
	offset := bits & 0x7FFF
	length := bits >> 17
	if bigEndian := binary.NativeEndian.Uint16([]byte{0, 1}) == 1; bigEndian {
		offset, length = length, offset
	}
	if length < tupleHeaderSize || offset+length > pageSize {
		return nil
	}
	return p[offset : offset+length]
}

// isSameTuple compares xmin, xmax and the data. The rest of the header holds hints and the command ID, which is not logged.
func isSameTuple(a, b []byte) bool {
	const xidsSize = 8
	if a == nil || b == nil {
		return len(a) == len(b)
	}
	return bytes.Equal(a[:xidsSize], b[:xidsSize]) && bytes.Equal(a[tupleHeaderSize:], b[tupleHeaderSize:])
}
