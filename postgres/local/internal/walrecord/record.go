package walrecord

import (
	"bytes"
	"time"

	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Resource managers (rmgrlist.h), and the kinds of their records.
const (
	managerXLog         = 0
	xlogSwitch          = 0x40
	xlogParameterChange = 0x60
	xlogRestorePoint    = 0x70
	xlogEndOfRecovery   = 0x90

	managerTransaction = 1
	xactCommit         = 0x00
	xactPrepare        = 0x10
	xactAbort          = 0x20
	xactCommitPrepared = 0x30
	xactAbortPrepared  = 0x40
	xactKindMask       = 0x70
	xactHasInfo        = 0x80

	managerDatabase = 4
	databaseDrop    = 0x20
	databaseDrop14  = 0x10 // before version 15

	managerTablespace = 5
	tablespaceCreate  = 0x00

	managerStandby = 8
	standbyLock    = 0x00

	managerHeap = 10
	heapInPlace = 0x70

	managerSequence = 15
)

// The optional parts of a commit or abort record (XACT_XINFO_ in xact.h).
const (
	hasDatabase        = 1 << 0
	hasSubtransactions = 1 << 1
	hasRelations       = 1 << 2
	hasInvalidations   = 1 << 3
	hasTwoPhase        = 1 << 4
	hasDroppedStats    = 1 << 8
)

// The headers that can precede the main data of a record without blocks (XLR_BLOCK_ID_ in xlogrecord.h).
const (
	idDataShort   = 255
	idDataLong    = 254
	idOrigin      = 253
	idTopLevelXID = 252
)

// Record is a WAL record with a valid checksum.
type Record struct {
	// Start is where the record begins. End is the replay position after it, which for a WAL switch is the next segment.
	Start, End wal.LSN

	content     []byte
	segmentSize wal.LSN
}

func (r Record) is(manager, kind byte) bool {
	return r.content[managerOffset] == manager && r.content[infoOffset]&0xF0 == kind
}

// IsEndOfRecovery reports whether the bytes end with the header of the record that a promotion writes. They need to hold only
// the last eight bytes of the header, which are always on one page.
func IsEndOfRecovery(header []byte) bool {
	tail := header[len(header)-(headerSize-infoOffset):]
	return tail[managerOffset-infoOffset] == managerXLog && tail[0]&0xF0 == xlogEndOfRecovery
}

// dataOffset returns where the main data begins in a record that refers to no blocks.
func (r Record) dataOffset() int {
	for at := headerSize; at < len(r.content); {
		switch r.content[at] {
		case idDataShort:
			return at + 2
		case idDataLong:
			return at + 5
		case idOrigin:
			at += 3
		case idTopLevelXID:
			at += 5
		default:
			return len(r.content)
		}
	}
	return len(r.content)
}

// fields reads the main data of a record in order. Past its end, everything is zero.
type fields []byte

func (r Record) fields() fields { return r.content[min(r.dataOffset(), len(r.content)):] }

func (f *fields) skip(n int) { *f = (*f)[min(n, len(*f)):] }

func (f *fields) byte() byte {
	var b [1]byte
	f.skip(copy(b[:], *f))
	return b[0]
}

func (f *fields) uint32() uint32 {
	var b [4]byte
	f.skip(copy(b[:], *f))
	return order.Uint32(b[:])
}

func (f *fields) time() time.Time {
	const epochMicros = 946684800_000000 // PostgreSQL counts from the year 2000.
	var b [8]byte
	f.skip(copy(b[:], *f))
	return time.UnixMicro(epochMicros + int64(order.Uint64(b[:]))).UTC()
}

// skipArray skips a count and that many elements, if they are present.
func (f *fields) skipArray(present bool, elementSize int) {
	if present {
		f.skip(int(f.uint32()) * elementSize)
	}
}

func (f *fields) text() string {
	text, _, _ := bytes.Cut(*f, []byte{0})
	return string(text)
}

// Completion is the commit or the abort of a transaction, which may have been prepared.
type Completion struct {
	XID       uint32
	Time      time.Time
	Committed bool
	// MayDropTable is false if the transaction has not dropped a permanent or unlogged relation that has files.
	MayDropTable bool
}

// IsCompletion reports whether the record is a commit or an abort.
func (r Record) IsCompletion() bool {
	_, ok := r.Completion(0)
	return ok
}

// Completion decodes a commit or an abort in the WAL of the given major version.
func (r Record) Completion(major int) (_ Completion, ok bool) {
	info := r.content[infoOffset]
	kind := info & xactKindMask
	isCommit := kind == xactCommit || kind == xactCommitPrepared
	isAbort := kind == xactAbort || kind == xactAbortPrepared
	if isCompletion := isCommit || isAbort; r.content[managerOffset] != managerTransaction || !isCompletion {
		return Completion{}, false
	}
	f := r.fields()
	c := Completion{XID: order.Uint32(r.content[xidOffset:]), Time: f.time(), Committed: isCommit}
	if info&xactHasInfo == 0 {
		return c, true
	}
	parts := f.uint32()
	// TRUNCATE also deletes files, but keeps the statistics. Those are logged since version 15.
	dropsObjects := major < 15 || parts&hasDroppedStats != 0
	c.MayDropTable = isCommit && parts&hasRelations != 0 && dropsObjects
	if parts&hasTwoPhase == 0 {
		return c, true
	}
	statsItemSize := 12
	if major >= 18 {
		statsItemSize = 16
	}
	if parts&hasDatabase != 0 {
		f.skip(8)
	}
	f.skipArray(parts&hasSubtransactions != 0, 4)
	f.skipArray(parts&hasRelations != 0, 12)
	f.skipArray(parts&hasDroppedStats != 0, statsItemSize)
	f.skipArray(parts&hasInvalidations != 0, 16)
	c.XID = f.uint32()
	return c, true
}

// PreparesTransaction reports whether the record is that of PREPARE TRANSACTION.
func (r Record) PreparesTransaction() bool {
	return r.content[managerOffset] == managerTransaction && r.content[infoOffset]&xactKindMask == xactPrepare
}

// RestorePoint decodes a record of pg_create_restore_point.
func (r Record) RestorePoint() (name string, at time.Time, ok bool) {
	if !r.is(managerXLog, xlogRestorePoint) {
		return "", time.Time{}, false
	}
	f := r.fields()
	at = f.time()
	return f.text(), at, true
}

// Limits returns the primary's new values of pgconf.HotStandbyLimitParameters, or nil if the record does not change them.
func (r Record) Limits() map[string]int {
	if !r.is(managerXLog, xlogParameterChange) {
		return nil
	}
	f := r.fields()
	limits := map[string]int{}
	for _, name := range pgconf.HotStandbyLimitParameters() {
		limits[name] = int(f.uint32())
	}
	return limits
}

// TablespaceLocation returns the directory of the tablespace that the record creates. It returns "" for other records, and for
// a tablespace inside the data directory.
func (r Record) TablespaceLocation() string {
	if !r.is(managerTablespace, tablespaceCreate) {
		return ""
	}
	f := r.fields()
	f.skip(4) // the OID
	return f.text()
}

// TakesLocks reports whether the record makes a hot standby take ACCESS EXCLUSIVE locks.
func (r Record) TakesLocks() bool { return r.is(managerStandby, standbyLock) }

// The header of a record's reference to a block (xlogrecord.h).
const (
	blockHasImage = 0x10 // BKPBLOCK_HAS_IMAGE
	imageHasHole  = 0x01 // BKPIMAGE_HAS_HOLE

	imageCompressed   = 0x1C // any of BKPIMAGE_COMPRESS_
	imageCompressed14 = 0x02 // BKPIMAGE_IS_COMPRESSED of version 14
)

// globalTablespace is the OID of pg_global, which holds the shared catalogs.
const globalTablespace = 1664

// TakesEffectBeforeCommit reports whether the record changes a database, a tablespace or a sequence in a way that remains if
// its transaction never commits.
func (r Record) TakesEffectBeforeCommit(major int) bool {
	switch r.content[managerOffset] {
	case managerDatabase:
		// ALTER DATABASE SET TABLESPACE removes the old directory after its commit, in a record without a transaction ID.
		isDrop := r.is(managerDatabase, databaseDrop) || major < 15 && r.is(managerDatabase, databaseDrop14)
		return !isDrop || order.Uint32(r.content[xidOffset:]) != 0
	case managerTablespace, managerSequence:
		return true
	}
	return r.MayInvalidateDatabase(major)
}

// MayInvalidateDatabase reports whether the record updates pg_database in place, which happens to no other shared catalog.
// DROP DATABASE begins by marking the database as invalid in this way, and VACUUM advances datfrozenxid. The two are not told
// apart, because the row may be inside a compressed page image.
func (r Record) MayInvalidateDatabase(major int) bool {
	if !r.is(managerHeap, heapInPlace) {
		return false
	}
	f := fields(r.content[headerSize:])
	f.skip(1) // the number of the reference
	hasImage := f.byte()&blockHasImage != 0
	f.skip(2) // the length of the data
	if hasImage {
		compressed := byte(imageCompressed)
		if major < 15 {
			compressed = imageCompressed14
		}
		f.skip(4) // the length of the image, and the offset of its hole
		if info := f.byte(); info&imageHasHole != 0 && info&compressed != 0 {
			f.skip(2) // the length of the hole
		}
	}
	return f.uint32() == globalTablespace
}
