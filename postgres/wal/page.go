package wal

// pageSize is the size of a WAL page in bytes in every supported build of PostgreSQL.
const pageSize = 8192

// IsRecordEnd reports whether a write, flush or receive position is certainly the end of a record. PostgreSQL flushes
// and sends WAL up to the end of a record or up to a page boundary, and a page boundary can lie inside a record.
func (l LSN) IsRecordEnd() bool { return l%pageSize != 0 }

// RecordEnd returns the aligned end of a record of the given length at l, accounting for page headers. length is
// the total length that pg_waldump reports, and segmentSize is the cluster's WAL segment size in bytes.
func (l LSN) RecordEnd(length, segmentSize uint64) LSN {
	const pageHeader, segmentHeader, recordAlignment = 24, 40, 8
	at := uint64(l)
	for {
		left := pageSize - at%pageSize
		if length <= left {
			at += length
			break
		}
		length -= left
		at += left
		if at%segmentSize == 0 {
			at += segmentHeader
		} else {
			at += pageHeader
		}
	}
	return LSN((at + recordAlignment - 1) / recordAlignment * recordAlignment)
}
